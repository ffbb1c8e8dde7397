package server

import (
	"net"

	"golang.org/x/sys/unix"
)

// clockIsSynchronized also reports true if a sandbox hides the answer.
func clockIsSynchronized() bool {
	state, err := unix.Adjtimex(new(unix.Timex))
	return err != nil || state != unix.TIME_ERROR
}

// peerPID returns 0 for a process that this one cannot see.
func peerPID(c *net.UnixConn) (pid int) {
	if raw, err := c.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			if peer, err := unix.GetsockoptUcred(int(fd), unix.SOL_SOCKET, unix.SO_PEERCRED); err == nil {
				pid = int(peer.Pid)
			}
		})
	}
	return pid
}
