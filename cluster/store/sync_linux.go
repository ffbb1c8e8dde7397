package store

import (
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// dataFile is a file whose syncs leave out the time of its last change.
type dataFile struct{ *os.File }

func (f dataFile) Sync() error {
	for {
		switch err := unix.Fdatasync(int(f.Fd())); err {
		case nil:
			return nil
		case unix.EINTR:
		default:
			return &fs.PathError{Op: "sync", Path: f.Name(), Err: err}
		}
	}
}
