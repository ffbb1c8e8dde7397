package scan

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

func fileSystemOf(name string) uint32 {
	var stat unix.Statfs_t
	_ = unix.Statfs(name, &stat) // reading the directory reports the error
	return uint32(stat.Type)
}

func isKernelDirectory(name string) bool {
	switch fileSystemOf(name) {
	case unix.PROC_SUPER_MAGIC, unix.SYSFS_MAGIC, unix.DEVPTS_SUPER_MAGIC, unix.CGROUP_SUPER_MAGIC, unix.CGROUP2_SUPER_MAGIC, unix.DEBUGFS_MAGIC, unix.TRACEFS_MAGIC:
		return true
	}
	return false
}

// isDeliveryDirectory recognizes the directory of `conclave run --files`, which is private, in
// memory and locked.
func isDeliveryDirectory(name string, info fs.FileInfo) bool {
	return info.Mode().Perm()&0o007 == 0 && fileSystemOf(name) == unix.TMPFS_MAGIC && isLocked(info)
}

// isLocked reads the kernel's list, because trying the lock could make its owner fail.
func isLocked(info fs.FileInfo) bool {
	stat := info.Sys().(*syscall.Stat_t)
	locks, err := os.ReadFile("/proc/locks")
	return err == nil && strings.Contains(string(locks), fmt.Sprintf(" %02x:%02x:%d ", unix.Major(stat.Dev), unix.Minor(stat.Dev), stat.Ino))
}
