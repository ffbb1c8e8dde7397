package raftnet

import (
	"context"
	"encoding/binary"
	"io"
	"time"
)

// epoch is the protocol by which a node hears that a member has gone on without it. That member
// takes it for removed, and rejects everything else. The response is the member's epoch in 8 bytes.
// Since 0.6.0, a ninth byte follows if the member has removed the node.
const epoch = "epoch"

func (n *Net) tellEpoch(s *stream) {
	defer func() { _ = s.Close() }()
	_ = s.SetDeadline(time.Now().Add(handshakeTime))
	response := binary.BigEndian.AppendUint64(nil, n.Counts())
	if n.Removed != nil && n.Removed(s.node) {
		response = append(response, 1)
	}
	_, _ = s.Write(response)
}

// Standing asks a member for the epoch of its state, and whether it has removed this node.
func (n *Net) Standing(ctx context.Context, server string) (theirEpoch uint64, removed bool, err error) {
	c, err := n.Dial(ctx, server, epoch)
	if err != nil {
		return 0, false, err
	}
	defer func() { _ = c.Close() }()
	if until, ok := ctx.Deadline(); ok {
		_ = c.SetDeadline(until)
	}
	var b [9]byte
	size, err := io.ReadAtLeast(c, b[:], 8) // the response is one TLS record
	return binary.BigEndian.Uint64(b[:]), size == len(b), err
}

// Epoch returns a member's epoch as this node must see it. A member that has removed this node has
// continued without it, as after a recovery, and so is one epoch further.
func (n *Net) Epoch(ctx context.Context, server string) (uint64, error) {
	theirEpoch, removed, err := n.Standing(ctx, server)
	if removed {
		theirEpoch++
	}
	return theirEpoch, err
}
