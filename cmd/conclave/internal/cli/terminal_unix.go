//go:build unix

package cli

import (
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

func leadsProcessGroup() bool {
	group, err := unix.Getpgid(0)
	return err == nil && group == os.Getpid()
}

// inputArrives reports whether standard input becomes readable within a time. It uses select,
// because poll does not work with the terminals of macOS.
func inputArrives(wait time.Duration) bool {
	for {
		var stdin unix.FdSet
		stdin.Set(0)
		timeout := unix.NsecToTimeval(wait.Nanoseconds())
		n, err := unix.Select(1, &stdin, nil, nil, &timeout)
		if !errors.Is(err, unix.EINTR) {
			return n > 0
		}
	}
}
