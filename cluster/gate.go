package cluster

import (
	"context"
	"sync/atomic"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// gate decides which requests of authenticated members reach Raft. It enforces one rule that Raft
// only assumes: a node never replaces an entry that it has applied.
type gate struct {
	node *Node
	inst *instance
	// ctx is canceled with the instance.
	ctx context.Context
	// open is closed when Raft runs, and the state has all that the node had applied.
	open chan struct{}
	// compared is the latest leader whose history was compared without the log.
	compared atomic.Pointer[leaderTerm]
}

// leaderTerm is a leader in one of its terms.
type leaderTerm struct {
	leader string
	term   uint64
}

var (
	errOtherHistory  = fault.New(fault.Precondition, "the two nodes have different histories")
	errNoReplication = fault.New(fault.Precondition, "the two nodes have different histories, or versions that cannot run together")
	errReplacing     = fault.New(fault.Internal, "Raft tried to delete an entry that this node has applied")
)

// Admit implements wire.Gate.
func (g *gate) Admit(peer string, request any) (response any, err error) {
	select {
	case <-g.open:
	case <-g.ctx.Done():
		return nil, raft.ErrTransportShutdown
	}
	if !g.node.Fitness(peer).MayReplicate {
		return nil, errNoReplication
	}
	switch req := request.(type) {
	case *raft.AppendEntriesRequest:
		if err := g.admitEntries(peer, req); err != nil {
			return nil, err
		}
		g.matchSnapshot(req)
	case *raft.RequestVoteRequest:
		admitVote(req)
	case *raft.RequestPreVoteRequest:
		if !inject.Off("stale-voter") {
			return g.answerPreVote(peer, req), nil
		}
	}
	return nil, nil
}

func (g *gate) admitEntries(peer string, req *raft.AppendEntriesRequest) error {
	if inject.Off("applied-entries") {
		return nil
	}
	if err := g.admitEntry(peer, req.Term, EntryID{req.PrevLogEntry, req.PrevLogTerm, wire.PreviousTime(req)}); err != nil {
		return err
	}
	for _, entry := range req.Entries {
		if err := g.admitEntry(peer, req.Term, idOf(entry)); err != nil {
			return err
		}
	}
	return nil
}

// admitEntry compares an entry of a leader's log with this node's entry at the same index.
func (g *gate) admitEntry(leader string, term uint64, entry EntryID) error {
	n := g.node
	if entry.Index == 0 || entry.Index > g.inst.LastIndex() {
		return nil
	}
	own, stored := n.storedEntry(entry.Index)
	switch {
	case stored && own.reusesTerm(entry) && !inject.Off("reused-term"):
		return g.reject(leader)
	case stored && own.Term == entry.Term:
		return nil
	case n.hasAppliedAnother(entry):
		return g.rejectUnlessDeposed(leader, term)
	case !stored && entry.Index <= n.appliedIndex():
		return g.compareOnce(leaderTerm{leader, term})
	}
	return nil
}

// compareOnce asks a leader for its history, because this node has an entry only in a snapshot. A
// leader that does not respond is admitted.
func (g *gate) compareOnce(l leaderTerm) error {
	if compared := g.compared.Load(); compared != nil && *compared == l {
		return nil
	}
	ctx, cancel := context.WithTimeout(g.ctx, answerWithin)
	defer cancel()
	_ = g.node.compareWith(ctx, l.leader)
	if !g.node.Fitness(l.leader).MayReplicate {
		return errOtherHistory
	}
	g.compared.Store(&l)
	return nil
}

// AdmitSnapshot implements wire.Gate.
func (g *gate) AdmitSnapshot(peer string, req *raft.InstallSnapshotRequest) error {
	n, offered := g.node, g.node.cfg.FSM.Prepared()
	if offered == nil || inject.Off("applied-snapshot") {
		return nil
	}
	theirs := history{Index: offered.Index(), Milestones: milestonesOf(offered)}
	if req.LastLogIndex == theirs.Index {
		theirs.Term = req.LastLogTerm
	}
	_, diverged := forkOf(n.history(), theirs)
	if diverged || n.hasAppliedAnother(EntryID{Index: req.LastLogIndex, Term: req.LastLogTerm}) {
		return g.reject(peer)
	}
	g.compared.Store(&leaderTerm{peer, req.Term})
	return nil
}

// HasCommitted implements wire.Gate.
func (g *gate) HasCommitted(index uint64) bool {
	return index <= max(g.node.appliedIndex(), g.inst.CommitIndex()) && !inject.Off("older-snapshot")
}

// rejectUnlessDeposed leaves a leader of an earlier term to Raft, which rejects it. Only such a
// leader may lack a committed entry. The term is read after the entry, so it is never too low.
func (g *gate) rejectUnlessDeposed(leader string, term uint64) error {
	if term < g.inst.CurrentTerm() {
		return nil
	}
	return g.reject(leader)
}

func (g *gate) reject(leader string) error {
	g.node.conflicts.noteRejection(leader)
	g.node.comparisons.repeatNow(leader)
	return errOtherHistory
}

// DeleteRange implements raft.LogStore. The gate decides before Raft's main goroutine does, and an
// entry can be committed in between. The leader's next request then meets the gate again.
func (l sendingLog) DeleteRange(first, last uint64) error {
	if l.running() && !inject.Off("applied-entries") {
		committed := max(l.node.appliedIndex(), l.inst.CommitIndex())
		if max(first, l.node.newestSnapshot().Index+1) <= min(last, committed) {
			return errReplacing
		}
	}
	return l.keptLog.DeleteRange(first, last)
}
