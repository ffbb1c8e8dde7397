package volume

import (
	"errors"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// InMemory reports whether a path is on a tmpfs or ramfs, or would be if it were created.
func InMemory(path string) bool {
	var system unix.Statfs_t
	err := unix.Statfs(path, &system)
	if parent := filepath.Dir(path); errors.Is(err, unix.ENOENT) && parent != path {
		return InMemory(parent)
	}
	return err == nil && (system.Type == unix.TMPFS_MAGIC || uint32(system.Type) == unix.RAMFS_MAGIC)
}
