package raftnet

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/cluster/copies"
)

// Both ends of a new stream say which process they are, so that package copies can tell a node from
// a copy of it.

// goneAfter is how long a connection to a machine that is gone counts as one.
const goneAfter = 10 * time.Second

// introduce tells the other end which process this is, and hears the same of it. In TLS 1.3 a
// server judges the client's certificate after the client has done its part of the handshake, so
// here is where a client hears of a refusal.
func (n *Net) introduce(c *tls.Conn) (other copies.Process, err error) {
	watch(c)
	_ = c.SetDeadline(time.Now().Add(handshakeTime))
	_, err = c.Write(n.process[:])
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
