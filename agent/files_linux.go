package agent

import (
	"fmt"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/agent/internal/volume"
)

// checkFolder refuses folders on a disk, and those that others may change.
func checkFolder(path string) error {
	if !volume.InMemory(path) {
		return fmt.Errorf("%s is on a disk, where secrets would outlive the command: use a directory on a tmpfs, such as /dev/shm/app", path)
	}
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !info.IsDir() || !ok || int(owner.Uid) != os.Geteuid() || info.Mode().Perm()&0o022 != 0 {
		return fmt.Errorf("other users can write to %s: use a private directory or one that does not exist yet, such as /dev/shm/app", path)
	}
	return nil
}

// forbidDumps keeps the memory of this process off the disk, and from others of the same user. The
// program that it runs is not concerned.
func forbidDumps() { _ = unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0) }
