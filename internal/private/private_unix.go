//go:build unix

package private

import "os"

// Create creates a file that must not exist yet.
func Create(name string) (*os.File, error) {
	return os.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_EXCL, 0o600)
}

// MkdirAll creates a directory and its missing parents. Existing ones keep their permissions.
func MkdirAll(dir string) error { return os.MkdirAll(dir, 0o700) }
