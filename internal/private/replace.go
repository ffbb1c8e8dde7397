package private

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/conclave-secrets/conclave/internal/fsync"
)

// abandonedAfter is the age at which a temporary file cannot belong to a writer that still runs.
const abandonedAfter = time.Hour

// Replace creates or replaces a private file atomically and durably: a reader, or the system after
// a crash, finds either the old or the new contents. Several processes may replace the same file
// concurrently. A symbolic link is replaced, not followed.
func Replace(name string, data []byte) error {
	dir, prefix := filepath.Dir(name), "."+filepath.Base(name)+".new-"
	removeAbandoned(dir, prefix)
	f, err := CreateTemp(dir, prefix)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	if err = cmp.Or(err, f.Sync(), f.Close()); err == nil {
		err = os.Rename(f.Name(), name)
	}
	if err != nil {
		_ = os.Remove(f.Name()) // otherwise a later call does
		return err
	}
	return syncDir(dir)
}

// removeAbandoned removes the temporary files that a crash has left, because they can contain keys.
// A failure does not prevent the replacement.
func removeAbandoned(dir, prefix string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), prefix) {
			continue
		}
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > abandonedAfter {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

// syncDir does nothing where directories cannot be synced: on Windows, and on some network file
// systems.
func syncDir(dir string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	if err := fsync.Dir(dir); !errors.Is(err, syscall.EINVAL) && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
}
