package store

import (
	"io/fs"
	"os"
	"syscall"
)

// dataFile is a file whose syncs leave out the time of its last change.
type dataFile struct{ *os.File }

func (f dataFile) Sync() error {
	for {
		switch err := syscall.Fdatasync(int(f.Fd())); err {
		case nil:
			return nil
		case syscall.EINTR:
		default:
			return &fs.PathError{Op: "sync", Path: f.Name(), Err: err}
		}
	}
}
