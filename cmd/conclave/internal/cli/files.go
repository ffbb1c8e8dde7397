package cli

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/internal/private"
)

// OutputFiles are made before what they will hold, with the space that it needs, so that no full or
// read-only disk can lose it.
type OutputFiles []*os.File

// fileSpace fits a share for the largest kind of recipient, and a certificate.
const fileSpace = 16 << 10

// Add takes the result of opening a file. When it fails, none of the files is left.
func (n *OutputFiles) Add(f *os.File, err error) error {
	if err != nil {
		return errors.Join(err, n.Discard())
	}
	*n = append(*n, f)
	_, err = f.Write(make([]byte, fileSpace))
	if err = errors.Join(err, f.Sync()); err != nil {
		return errors.Join(fmt.Errorf("cannot allocate space for the output files: %w", err), n.Discard())
	}
	return nil
}

// Discard closes and removes the files.
func (n OutputFiles) Discard() error {
	var errs []error
	for _, f := range n {
		_ = f.Close()
		errs = append(errs, os.Remove(f.Name()))
	}
	return errors.Join(errs...)
}

func (n OutputFiles) Write(contents ...[]byte) error {
	var errs []error
	for i, f := range n {
		text := append(bytes.TrimSpace(contents[i]), '\n')
		_, err := f.WriteAt(text, 0)
		errs = append(errs, err, f.Truncate(int64(len(text))), f.Sync(), f.Close())
	}
	n.syncFolder()
	return errors.Join(errs...)
}

// syncFolder makes the names of the files last. Not every system can.
func (n OutputFiles) syncFolder() {
	if len(n) == 0 {
		return
	}
	if folder, err := os.Open(filepath.Dir(n[0].Name())); err == nil {
		_ = folder.Sync()
		_ = folder.Close()
	}
}

// besides stands between the name of a file and the random end of that which will replace it.
const besides = ".new-"

// ReplacementFiles makes files beside others, which stay as they are until replace. They get the
// mode and owner of those.
func ReplacementFiles(paths ...string) (files OutputFiles, err error) {
	for _, path := range paths {
		if target, err := filepath.EvalSymlinks(path); err == nil {
			path = target
		}
		old, err := os.Stat(path)
		if err == nil && !old.Mode().IsRegular() {
			return nil, errors.Join(fmt.Errorf("cannot replace %s: not a regular file", path), files.Discard())
		}
		f, err := private.CreateTemp(filepath.Dir(path), filepath.Base(path)+besides)
		if err := files.Add(f, err); err != nil {
			return nil, err
		}
		if old != nil {
			giveTo(f, old)
		}
	}
	return files, nil
}

// Replace writes all files and then puts them in the places of the old ones.
func (n OutputFiles) Replace(contents ...[]byte) error {
	if err := n.Write(contents...); err != nil {
		return errors.Join(err, n.Discard())
	}
	return n.Rename()
}

// Rename moves closed files from ReplacementFiles over the originals.
func (n OutputFiles) Rename() error {
	defer n.syncFolder()
	for i, f := range n {
		if err := os.Rename(f.Name(), f.Name()[:strings.LastIndex(f.Name(), besides)]); err != nil {
			return errors.Join(err, n[i:].Discard())
		}
	}
	return nil
}

// WriteReport writes a report to a private file, or to standard output if file is empty.
func WriteReport(c *cobra.Command, file string, content []byte) error {
	if file == "" {
		_, err := c.OutOrStdout().Write(content)
		return err
	}
	if err := private.WriteFile(file, content); err != nil {
		return err
	}
	c.PrintErrln("Wrote " + file + ".")
	return nil
}
