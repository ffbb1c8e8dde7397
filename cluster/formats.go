package cluster

import (
	"context"
	"errors"
	"net"

	"github.com/conclave-secrets/conclave/cluster/fitness"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Formats tells a node of the storage formats. See "Older data" in DESIGN.md.
type Formats interface {
	// Of returns the newest format that a member has declared, and the one that this node's state
	// has.
	Of(member string) (supported, committed uint32)
	// Oldest is the oldest format in which this version writes.
	Oldest() uint32
	// Raise returns the change that gives a state the oldest format, if it has an earlier one.
	Raise(*fsm.State) (change fsm.Change, isNeeded bool)
	// NoteRise is called on the leader that has committed the change.
	NoteRise() error
}

// raiseToOldestFormat must follow open: an earlier leader may have committed a later format.
func (t *leadership) raiseToOldestFormat(ctx context.Context) error {
	formats, s := t.node.cfg.Formats, t.node.cfg.FSM.State()
	if formats == nil || inject.Off("oldest-format") {
		return nil
	}
	change, isNeeded := formats.Raise(s)
	if !isNeeded {
		return nil
	}
	defer inject.During("rise to the oldest format")()
	if err := t.commit(ctx, fsm.Txn{Guards: []fsm.Guard{s.SameTerm()}, Changes: []fsm.Change{change}}); err != nil {
		return err
	}
	return formats.NoteRise()
}

// supportedOnly is the Network of Raft's own messages. The gate stops those from an unsupported
// member, but that member would accept this node's entries, and vote for it.
type supportedOnly struct {
	Network
	node *Node
}

// Dial checks after it has connected, because a process declares its format in the connection.
func (s supportedOnly) Dial(ctx context.Context, peer, protocol string) (net.Conn, error) {
	conn, err := s.Network.Dial(ctx, peer, protocol)
	if err == nil && s.node.Fitness(peer).Reason == fitness.Unsupported {
		return nil, errors.Join(errNoReplication, conn.Close())
	}
	return conn, err
}
