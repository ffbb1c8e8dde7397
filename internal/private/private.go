// Package private creates files and directories that only their owner can access.
//
// On Unix that is the mode 0600 or 0700. Windows ignores modes, and a new file inherits the ACL of
// its directory, which often lets all users read. There, each file gets its own ACL at creation, so
// nobody can open it before it is protected.
package private

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
)

// CreateTemp creates a file in dir whose name is prefix and a random suffix.
func CreateTemp(dir, prefix string) (*os.File, error) {
	return Create(filepath.Join(dir, prefix+rand.Text()[:10]))
}

// WriteFile is os.WriteFile for a private file. An existing file keeps its permissions.
func WriteFile(name string, data []byte) error {
	f, err := Create(name)
	if errors.Is(err, os.ErrExist) {
		return os.WriteFile(name, data, 0o600)
	}
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}
