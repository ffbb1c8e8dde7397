// Package fsync makes what is written to files last.
package fsync

import (
	"errors"
	"os"

	"github.com/conclave-secrets/conclave/internal/inject"
)

// Dir makes new, renamed and removed names in a folder last. The contents of its files are synced
// by themselves.
func Dir(dir string) error {
	if inject.Off("directory-sync") {
		return nil
	}
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
