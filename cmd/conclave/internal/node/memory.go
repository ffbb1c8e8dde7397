//go:build linux

package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// lockMemory keeps the process out of the swap, where its keys and secrets would outlive it.
func lockMemory() error {
	// Under a limit all would go well until the first mapping beyond it, at which Go ends the
	// process. So this asks for more than any limit allows.
	const most = 1 << (strconv.IntSize/2 + 8)
	probe, err := unix.Mmap(-1, 0, most, unix.PROT_NONE, unix.MAP_PRIVATE|unix.MAP_ANON|unix.MAP_NORESERVE|unix.MAP_LOCKED)
	if err != nil {
		return err
	}
	return errors.Join(unix.Munmap(probe), unix.Mlockall(unix.MCL_CURRENT|unix.MCL_FUTURE|unix.MCL_ONFAULT))
}

// releaseFiles lets go of mapped files until ctx ends. They are on a disk anyway, and what is read
// of the Raft log would never leave the memory.
func releaseFiles(ctx context.Context) {
	for releaseMapped() == nil && sleep.About(ctx, time.Second) {
	}
}

// releaseMapped unlocks the shared mappings of files. A line tells of one:
//
//	7f0000000000-7f0040000000 r--s 00000000 fe:00 1234    /var/lib/conclave/raft/raft.db
func releaseMapped() error {
	maps, err := textfile.Unlimited.ReadFile("/proc/self/maps")
	if err != nil {
		return err
	}
	for line := range bytes.Lines(maps) {
		if !bytes.Contains(line, []byte("s ")) { // most lines; scanning is slow
			continue
		}
		var from, to uintptr
		var mode, offset, device string
		var inode uint64
		n, _ := fmt.Sscanf(string(line), "%x-%x %s %s %s %d", &from, &to, &mode, &offset, &device, &inode)
		if n < 6 || inode == 0 || mode[len(mode)-1] != 's' {
			continue
		}
		if _, _, errno := unix.Syscall(unix.SYS_MUNLOCK, from, to-from, 0); errno != 0 && errno != unix.ENOMEM { // unmapped meanwhile
			return errno
		}
	}
	return nil
}
