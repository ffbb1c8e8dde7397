// Package testfile writes files that a test executes.
package testfile

import (
	"io/fs"
	"os"
	"syscall"
)

// Write is os.WriteFile, but starts no process while the file is open. A child of a parallel test
// would inherit the descriptor until its exec, and running the file would fail with ETXTBSY.
func Write(path string, data []byte, mode fs.FileMode) error {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	return os.WriteFile(path, data, mode)
}
