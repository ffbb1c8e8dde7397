package raftnet

import (
	"context"
	"crypto/tls"
)

// Guest serves a protocol for who is no member, such as a follower cluster. It judges by itself who
// may connect.
type Guest interface {
	// Protocol is its name in ALPN.
	Protocol() string
	// TLS returns the settings for a handshake, or refuses it.
	TLS() (*tls.Config, error)
	// Serve takes a connection after its handshake, and closes it by the time ctx ends.
	Serve(ctx context.Context, c *tls.Conn)
}

func (n *Net) isGuest(protocol string) bool { return n.Guest != nil && protocol == n.Guest.Protocol() }

// handshake reports whether the handshake has succeeded. A connection keeps its outcome.
func handshake(ctx context.Context, c *tls.Conn) bool {
	ctx, cancel := context.WithTimeout(ctx, handshakeTime)
	defer cancel()
	return c.HandshakeContext(ctx) == nil
}
