package scan

import (
	"io/fs"
	"os"
)

func openFile(name string, _ bool) (*os.File, error) { return os.Open(name) }

// sameFileSystem is always true, because package os does not report a mount point as a directory.
func sameFileSystem(_, _ fs.FileInfo) bool { return true }

// accessOf is empty, because a mode does not describe an access control list.
func accessOf(string, fs.FileInfo) access { return access{} }
