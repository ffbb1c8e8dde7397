package audit

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fsync"
)

// file is what a log needs of *os.File; tests put a failing disk in its place.
type file interface {
	io.WriteCloser
	Sync() error
	Stat() (fs.FileInfo, error)
}

// segment is a file that a log adds to.
type segment struct {
	file file
	path string
	// sent counts the bytes given to write calls, and landed those of calls that have returned.
	sent, landed atomic.Int64
}

// write goes on where a full disk has stopped it, as long as room can be made.
func (s *segment) write(b []byte, makeRoom func() bool) error {
	s.sent.Add(int64(len(b)))
	for {
		n, err := s.file.Write(b)
		s.landed.Add(int64(n))
		if b = b[n:]; !fault.NoSpace(err) || !makeRoom() {
			return err
		}
	}
}

// check finds out whether the file is still there under its name and holds what was written,
// nothing more or less.
func (s *segment) check() error {
	least := s.landed.Load()
	open, err := s.file.Stat()
	if err != nil {
		return err
	}
	most := s.sent.Load()
	named, err := os.Lstat(s.path)
	switch {
	case err != nil:
		return err
	case !os.SameFile(open, named):
		return errors.New("the file was replaced")
	case open.Size() < least || open.Size() > most:
		return fmt.Errorf("the file has %d bytes, expected %d: another process truncated or modified it", open.Size(), least)
	}
	return nil
}

const extension = ".jsonl"

func segmentName(first uint64) string { return fmt.Sprintf("%016d%s", first, extension) }

// segmentFirst returns the number of the first record in a segment, by its name.
func segmentFirst(path string) (uint64, bool) {
	name := filepath.Base(path)
	first, err := strconv.ParseUint(strings.TrimSuffix(name, extension), 10, 63)
	return first, err == nil && name == segmentName(first)
}

// segments returns the paths of a folder's segments in order. A compressed segment has its plain
// name, see openSegment.
func segments(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir) // sorted by name, and so by number
	if err != nil {
		return nil, err
	}
	var paths []string
	for _, e := range entries {
		name := strings.TrimSuffix(e.Name(), compressedSuffix)
		if _, ok := segmentFirst(name); ok {
			paths = append(paths, filepath.Join(dir, name))
		}
	}
	return slices.Compact(paths), nil
}

// prepareDir makes the folder, or refuses one that others could write to or have put there.
func prepareDir(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fault.Wrap(err, fault.Precondition, "cannot create the audit log directory %s", dir)
	}
	if err := fsync.Dir(filepath.Dir(dir)); err != nil {
		return fault.Wrap(err, fault.Precondition, "cannot sync the parent directory of %s", dir)
	}
	info, err := os.Lstat(dir)
	switch {
	case err != nil:
		return fault.Wrap(err, fault.Precondition, "cannot access the audit log directory %s", dir)
	case !info.IsDir():
		return fault.New(fault.Precondition, "%s is a link or a file; the audit log needs its own directory", dir)
	case info.Mode().Perm()&0o002 != 0 && runtime.GOOS != "windows":
		return fault.New(fault.Precondition, "%s is world-writable; the audit log needs a private directory: run chmod o-w %s", dir, dir)
	}
	return nil
}

// openRegular opens an existing file, but neither a link nor a device, whatever happens to the name
// meanwhile.
func openRegular(path string, flag int) (*os.File, error) {
	named, err := os.Lstat(path)
	if err != nil {
		return nil, err
	}
	if !named.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	f, err := os.OpenFile(path, flag, 0)
	if err != nil {
		return nil, err
	}
	if open, err := f.Stat(); err != nil || !os.SameFile(named, open) {
		_ = f.Close()
		return nil, fmt.Errorf("%s changed while it was opened", path)
	}
	return f, nil
}

// newSegment makes a segment, which must not exist yet.
func newSegment(dir string, first uint64, create func(path string) (file, error)) (*segment, error) {
	path := filepath.Join(dir, segmentName(first))
	f, err := create(path)
	if err != nil {
		return nil, err
	}
	if err := fsync.Dir(dir); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &segment{file: f, path: path}, nil
}

func createFile(path string) (file, error) {
	return os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY|os.O_APPEND, 0o600)
}

// setAside moves what a file has from an offset on into a file of its own, and returns that one's
// name. Nothing is ever thrown away: what looks like the end of a crash may be the work of somebody
// who wants it to look so.
func setAside(path string, from int64) (name string, size int64, err error) {
	in, err := openRegular(path, os.O_RDWR)
	if err != nil {
		return "", 0, err
	}
	defer in.Close()
	out, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".cut-*")
	if err != nil {
		return "", 0, err
	}
	defer out.Close()
	if _, err = in.Seek(from, io.SeekStart); err == nil {
		size, err = io.Copy(out, in)
	}
	for _, step := range []func() error{
		out.Sync,
		func() error { return fsync.Dir(filepath.Dir(path)) },
		func() error { return in.Truncate(from) },
		in.Sync,
	} {
		if err == nil {
			err = step()
		}
	}
	return filepath.Base(out.Name()), size, err
}
