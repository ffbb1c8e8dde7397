//go:build unix

package cli

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// leadsProcessGroup includes a command whose sudo leads the group, as it does without use_pty.
func leadsProcessGroup() bool {
	group, err := unix.Getpgid(0)
	if err != nil {
		return false
	}
	line := strings.Join(append([]string{filepath.Base(os.Args[0])}, os.Args[1:]...), " ")
	return group == os.Getpid() || group == os.Getppid() && strings.HasSuffix(os.Getenv("SUDO_COMMAND"), line)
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
