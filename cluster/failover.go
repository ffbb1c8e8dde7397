package cluster

import (
	"context"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/fitness"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// The timeouts of Raft must outlast a slow disk, so they are long. This file does two things
// earlier when this node knows better than to wait for them: it replaces a leader whose process has
// ended, and it applies what the leader has committed. Both give Raft a message that it could have
// got anyway, so they can cost time but not safety.

const (
	// A leader that hands over breaks its streams too; by now its successor has made itself known.
	afterBreak = 50 * time.Millisecond
	// Each next voter waits so much longer, lest all stand for election at once and split the
	// votes.
	perRank = 300 * time.Millisecond
)

// miss is called when a stream from a member has broken. If that was the leader and it leads no
// more, this node stands for election without waiting until the leader has been silent for long
// enough.
func (n *Node) miss(ctx context.Context, peer string) {
	inst := n.instance.Load()
	if inst == nil {
		return
	}
	term := inst.CurrentTerm()
	orphaned := func() bool { return n.Leader() == peer && inst.CurrentTerm() == term && ctx.Err() == nil }
	sleep.For(ctx, afterBreak+n.distance())
	if !orphaned() || n.stillLeads(ctx, peer) {
		return
	}
	sleep.For(ctx, time.Duration(n.rank(inst, peer))*n.turn())
	// Without any leader, the one who stood before this node has failed.
	if ctx.Err() == nil && (orphaned() || n.Leader() == "") {
		n.stand(ctx, inst)
	}
}

// deposeIfOutdated stands for election against an outdated leader, which would lead forever without
// serving. The node first needs an entry of that leader's term, or its log could not win.
func (n *Node) deposeIfOutdated(ctx context.Context, inst *instance) {
	_, leader := inst.LeaderWithID()
	if !n.isOutdated(leader) {
		return
	}
	term := inst.CurrentTerm()
	if own, err := n.Position(); err != nil || own.Term != term {
		return
	}
	sleep.For(ctx, time.Duration(n.votersBefore(inst, string(leader)))*n.turn())
	if inst.CurrentTerm() == term && n.isOutdated(leader) {
		n.stand(ctx, inst)
	}
}

// votersBefore returns this node's place in an order that needs no reports of the other voters.
func (n *Node) votersBefore(inst *instance, gone string) (count int) {
	own := fitness.Candidate{ID: n.cfg.ID}
	for _, id := range voters(inst.servers()) {
		other := fitness.Candidate{ID: string(id), Facts: n.factsOf(string(id))}
		if other.ID != gone && fitness.Compare(other, own) < 0 {
			count++
		}
	}
	return count
}

// rank returns how many turns this node waits when a leader is gone. Unless it is fit, it lets all
// others go first.
func (n *Node) rank(inst *instance, gone string) int {
	rank := n.votersBefore(inst, gone)
	if fitness.Of(n.self().candidate(nil).Facts).Reason != fitness.Fit {
		rank += len(inst.servers())
	}
	return rank
}

// stillLeads asks a member whether it leads. One that cannot be asked does unless its machine says
// that nobody is there.
func (n *Node) stillLeads(ctx context.Context, peer string) bool {
	l := line{network: n.cfg.Network, peer: peer}
	defer l.hangUp()
	a, err := l.ask(ctx, &frame{kind: askRead})
	if err != nil {
		return !refused(err)
	}
	return a.flags&flagLeads != 0
}

// refused reports whether a machine has said that no process listens there. Silence says nothing.
func refused(err error) bool { return errors.Is(err, syscall.ECONNREFUSED) }

func voters(servers []raft.Server) (ids []raft.ServerID) {
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

// stand makes this node stand for election now, as it does when a leader hands over to it.
func (n *Node) stand(ctx context.Context, inst *instance) {
	if slices.Contains(voters(inst.servers()), inst.id) {
		inst.wire.Prompt(ctx, &raft.TimeoutNowRequest{RPCHeader: header(inst.id)})
	}
}

// standAlone spares the only voter of a cluster the wait for others. After a restart it must wait
// all the same: its disk can be a copy from before the other members joined.
func (n *Node) standAlone(ctx context.Context, inst *instance) {
	if len(voters(inst.servers())) == 1 {
		n.stand(ctx, inst)
	}
}

func header(id raft.ServerID) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id)}
}

// mark is an entry that a leader has committed in its own term.
type mark struct {
	index, term uint64
	leader      raft.ServerID
}

// catchUp applies what the leader has committed as soon as a read needs it. The leader tells
// followers of a commit with its next entry, or after a pause that a read would feel.
func (n *Node) catchUp(ctx context.Context) {
	for failures := 0; ctx.Err() == nil; {
		want, changed := n.behind.get()
		if n.cfg.FSM.State().Index() >= want.index {
			failures = 0
			select {
			case <-changed:
			case <-ctx.Done():
			}
			continue
		}
		if inst := n.instance.Load(); inst != nil && inst.LastIndex() >= want.index && inst.CommitIndex() < want.index {
			inst.wire.Prompt(ctx, &raft.AppendEntriesRequest{
				RPCHeader: header(want.leader), Term: want.term,
				PrevLogEntry: want.index, PrevLogTerm: want.term, LeaderCommitIndex: want.index,
			})
		}
		failures++
		sleep.For(ctx, leaderPauses.After(failures))
	}
}
