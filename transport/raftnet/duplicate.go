package raftnet

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Two processes with the identity of one node, such as a machine and its copy, would vote twice and
// tell of entries that the other has. So both ends of a new stream say which process they are, and
// a process is refused while another one is connected under its name.

// boot is a random number of a process.
type boot [16]byte

// goneAfter is how long a connection to a machine that is gone counts as one. So long a node may be
// kept out that comes back after a loss of power.
const goneAfter = 10 * time.Second

// introduce tells the other end which process this is, and hears the same of it. In TLS 1.3 a
// server judges the client's certificate after the client has done its part of the handshake, so
// here is where a client hears of a refusal.
func (n *Net) introduce(c *tls.Conn) (other boot, err error) {
	watch(c)
	_ = c.SetDeadline(time.Now().Add(handshakeTime))
	_, err = c.Write(n.boot[:])
	if _, failed := io.ReadFull(c, other[:]); failed != nil { // it says why a connection is closed on which nothing can be written
		err = failed
	}
	_ = c.SetDeadline(time.Time{})
	return other, err
}

// refuses reports whether the other end has said that it does not take our certificate. An alert
// that is received has no type of its own in crypto/tls, but the text of one that has.
func refuses(err error) bool {
	const badCertificate = tls.AlertError(42)
	alert := new(net.OpError)
	return errors.As(err, &alert) && alert.Op == "remote error" && alert.Err.Error() == badCertificate.Error()
}

// checkDuplicate refuses a stream while another process is connected under the same name. It is
// called with the lock held.
func (n *Net) checkDuplicate(s *stream) error {
	for other := range n.open {
		if other.node == s.node && !bytes.Equal(other.boot[:], s.boot[:]) && established(other.Conn) {
			return fault.New(fault.Denied, "node %s is already running elsewhere: one of the two has a copy of the other's data directory", s.node.Name)
		}
	}
	return nil
}

// watch makes the kernel notice soon when the other machine is gone.
func watch(c *tls.Conn) {
	control(c, func(fd int) {
		_ = unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_USER_TIMEOUT, int(goneAfter/time.Millisecond))
	})
	if tcp, ok := c.NetConn().(*net.TCPConn); ok {
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: goneAfter / 2, Interval: goneAfter / 5})
	}
}

// established reports whether the other end has the connection too. A process that has ended has
// closed its own, and perhaps nobody has read that yet.
func established(c *tls.Conn) (is bool) {
	control(c, func(fd int) {
		info, err := unix.GetsockoptTCPInfo(fd, unix.IPPROTO_TCP, unix.TCP_INFO)
		is = err == nil && info.State == unix.BPF_TCP_ESTABLISHED
	})
	return is
}

func control(c *tls.Conn, f func(fd int)) {
	if tcp, ok := c.NetConn().(*net.TCPConn); ok {
		if raw, err := tcp.SyscallConn(); err == nil {
			_ = raw.Control(func(fd uintptr) { f(int(fd)) })
		}
	}
}
