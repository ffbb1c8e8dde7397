//go:build unix

package cli

import (
	"os"

	"golang.org/x/sys/unix"
)

func leadsProcessGroup() bool {
	group, err := unix.Getpgid(0)
	return err == nil && group == os.Getpid()
}
