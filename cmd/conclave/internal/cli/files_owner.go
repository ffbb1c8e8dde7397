//go:build !windows

package cli

import (
	"os"
	"syscall"
)

// giveTo gives a file the owner and mode of another, as far as the caller may.
func giveTo(f *os.File, like os.FileInfo) {
	if s, ok := like.Sys().(*syscall.Stat_t); ok {
		_ = f.Chown(int(s.Uid), int(s.Gid))
	}
	_ = f.Chmod(like.Mode().Perm())
}
