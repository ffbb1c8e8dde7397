package wire

import (
	"context"
	"net"
)

// Network carries streams between members. Both ends of a stream know each other by proof, not by
// what is said on it.
type Network interface {
	// Dial opens a stream to a member, named by its server id ("n1.17").
	Dial(ctx context.Context, peer string, protocol string) (net.Conn, error)
	// Accept gives the streams that other members open for a protocol. Every call for a protocol
	// returns the same channel.
	Accept(protocol string) <-chan Stream
}

// Stream is an accepted stream. Peer is the server id that the other end proved.
type Stream struct {
	net.Conn
	Peer string
}

// The protocols that a Transport speaks.
const (
	Messages  = "raft"
	Snapshots = "raft-snapshot"
	// compressed ends the name of either where the requests are compressed.
	compressed = "+zstd"
)
