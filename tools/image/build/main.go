// Command build writes Conclave's image and prints its digest. Run it in the repository's root:
//
//	build OUTPUT VERSION SOURCE_DATE_EPOCH DIRECTORY...
//
// Each directory is named after an architecture, and contains conclave and THIRD-PARTY-NOTICES.
package main

import (
	"compress/gzip"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/tools/image"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "cannot build the image:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) < 4 {
		return errors.New("the arguments are OUTPUT VERSION SOURCE_DATE_EPOCH DIRECTORY")
	}
	output, version := args[0], args[1]
	epoch, err := strconv.ParseInt(args[2], 10, 64)
	if err != nil {
		return err
	}
	archive := image.Archive{
		Name: "localhost/conclave:" + strings.ReplaceAll(version, "+", "_"), Created: time.Unix(epoch, 0), Compression: gzip.DefaultCompression,
	}
	for _, dir := range args[3:] {
		i, err := image.Conclave(".", filepath.Join(dir, "conclave"), filepath.Base(dir), version)
		if err != nil {
			return err
		}
		notices, err := os.ReadFile(filepath.Join(dir, "THIRD-PARTY-NOTICES"))
		if err != nil {
			return err
		}
		i.Files = append(i.Files, image.File{Path: "usr/share/doc/conclave/THIRD-PARTY-NOTICES", Mode: 0o644, Data: notices})
		archive.Images = append(archive.Images, i)
	}
	f, err := os.Create(output)
	if err != nil {
		return err
	}
	digest, err := archive.Write(f)
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	_, err = fmt.Fprintln(os.Stdout, archive.Name+"@"+digest)
	return err
}
