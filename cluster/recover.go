package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Position is the newest entry of a log. Of two nodes without a leader, that with the later term
// has the newer log, and between equal terms that with the higher index.
type Position struct{ Term, Index uint64 }

// After reports whether a log is newer than another.
func (p Position) After(q Position) bool {
	return p.Term > q.Term || p.Term == q.Term && p.Index > q.Index
}

// Position returns how far the log of this node goes.
func (n *Node) Position() (Position, error) {
	last, err := n.lastEntry()
	return Position{last.Term, last.Index}, err
}

// Replay returns the state that results from the whole log, committed or not, and the end of that
// log. The node's own state does not change. It can be older, because a node applies only what it
// knows to be committed.
func (n *Node) Replay(ctx context.Context) (*fsm.State, Position, error) {
	inst := n.instance.Load()
	for ; inst == nil; inst = n.instance.Load() { // Raft loads the snapshot when it starts
		if !sleep.For(ctx, minPause) {
			return nil, Position{}, fault.From(ctx.Err())
		}
	}
	snapshot := inst.loadedSnapshot().Index // before the fork, which must include it
	scratch := n.cfg.FSM.Fork()
	end, err := n.Position()
	if err != nil {
		return nil, end, err
	}
	if err := n.applyLog(ctx, scratch, snapshot, end.Index); err != nil {
		return nil, end, err
	}
	return scratch.State(), end, nil
}

// applyLog applies the entries up to an index that a state machine does not have yet. The state
// includes a snapshot, but has a lower index if that ends with entries that change nothing. The
// log may lack those, or have uncommitted ones in their place.
func (n *Node) applyLog(ctx context.Context, machine *fsm.FSM, snapshot, end uint64) error {
	var batch []*raft.Log
	for index := max(machine.State().Index(), snapshot) + 1; index <= end && ctx.Err() == nil; index++ {
		entry := new(raft.Log)
		if err := n.store.GetLog(index, entry); err != nil {
			return fault.Wrap(err, fault.Unavailable, "cannot read entry %d of the Raft log; try again", index)
		}
		if changesState(entry) {
			batch = append(batch, entry)
		}
		if len(batch) < replayBatch && index < end {
			continue
		}
		for _, result := range machine.ApplyBatch(batch) {
			if err, failed := result.(error); failed {
				return err
			}
		}
		batch = batch[:0]
	}
	return ctx.Err()
}

// replayBatch is how many entries applyLog holds in memory.
const replayBatch = 16

// recovery is an order to go on alone.
type recovery struct {
	after Position
	entry []byte
	done  chan error
}

// Recover makes this node the only member, with all that its log has, and with a transaction after
// that. It is for the day on which a majority of the voters is lost for good: what they alone had
// is lost with them. Whoever calls it makes sure that they never come back. It fails unless the log
// still ends at the position for which the transaction was computed. A recovery settles the
// divergence that the node knows of, if any.
func (n *Node) Recover(ctx context.Context, after Position, txn fsm.Txn) error {
	if d := n.unrecordedDivergence(); d != nil {
		txn.Changes = append(slices.Clip(txn.Changes), d.record())
	}
	entry, err := fsm.Encode([]fsm.Txn{txn})
	if err != nil {
		return err
	}
	r := recovery{after, entry, make(chan error, 1)}
	select {
	case n.recoveries <- r:
	case <-ctx.Done():
		return fault.New(fault.Precondition, "this node is the leader or is stopping, so there is nothing to recover")
	}
	return <-r.done
}

// recover writes what makes this node the only member, while Raft does not run.
func (n *Node) recover(r recovery) error {
	at, err := n.Position()
	if err == nil && at != r.after {
		err = fault.New(fault.Precondition, "the log of this node has new entries, so the cluster has elected a leader again; check 'conclave operator status'")
	}
	if err == nil {
		alone := raft.Configuration{Servers: []raft.Server{{ID: raft.ServerID(n.cfg.ID), Address: raft.ServerAddress(n.cfg.ID)}}}
		term := max(n.store.Term(), at.Term)
		err = n.store.StoreLogs([]*raft.Log{ // both or none
			{Index: at.Index + 1, Term: term, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(alone)},
			{Index: at.Index + 2, Term: term, Type: raft.LogCommand, Data: r.entry},
		})
	}
	if err == nil {
		n.conflicts.forgetAll()
	}
	r.done <- err
	return nil
}

// LastEntry returns the newest entry of the log whose time matches. That is the time at which its
// leader appended it. The index is 0 if there is none, for example after a compaction.
func (n *Node) LastEntry(matches func(time.Time) bool) (index uint64, appended time.Time) {
	index, err := n.store.LastIndex()
	for entry := new(raft.Log); err == nil && index > 0; index-- {
		if err = n.store.GetLog(index, entry); err == nil && entry.AppendedAt.Unix() > 0 && matches(entry.AppendedAt) {
			return index, entry.AppendedAt
		}
	}
	return 0, time.Time{}
}
