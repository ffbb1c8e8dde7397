//go:build unix

package scan

import (
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"
)

// openFile does not wait or follow a link if a file has just been replaced by a FIFO or a link.
func openFile(name string, follow bool) (*os.File, error) {
	flags := os.O_RDONLY | syscall.O_NONBLOCK | syscall.O_NOCTTY
	if !follow {
		flags |= syscall.O_NOFOLLOW
	}
	return os.OpenFile(name, flags, 0)
}

func sameFileSystem(a, b fs.FileInfo) bool {
	return a.Sys().(*syscall.Stat_t).Dev == b.Sys().(*syscall.Stat_t).Dev
}

// accessOf counts a file as readable by every user only if they can also enter its directories.
func accessOf(name string, info fs.FileInfo) access {
	a := access{
		owner: strconv.Itoa(int(info.Sys().(*syscall.Stat_t).Uid)),
		mode:  fmt.Sprintf("%04o", info.Mode().Perm()), worldReadable: info.Mode()&0o004 != 0,
	}
	if u, err := user.LookupId(a.owner); err == nil {
		a.owner = u.Username
	}
	for a.worldReadable && name != filepath.Dir(name) {
		name = filepath.Dir(name)
		dir, err := os.Stat(name)
		a.worldReadable = err == nil && dir.Mode()&0o001 != 0
	}
	return a
}
