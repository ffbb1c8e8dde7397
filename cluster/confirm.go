package cluster

import (
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/inject"
)

// confirm returns an index that covers every write acknowledged before the call, by any leader. It
// asks the voters for their term: if a majority is still in ours, then nobody had been elected in a
// later one when they were asked, and nobody but us can have acknowledged anything. An answer to an
// earlier question proves nothing.
func (t *leadership) confirm(ctx context.Context) (uint64, error) {
	if inject.Off("late-answers") {
		if err := t.instance.VerifyLeader().Error(); err != nil {
			return 0, errNoLeader
		}
		return t.instance.CommitIndex(), nil
	}
	round := t.round.Add(1)
	servers := t.instance.servers()
	peers := *t.peers.Load()
	few := t.node.distance() == 0 && askFew(servers, peers, round)
	if few {
		t.deadline.Reset(othersAfter)
	} else {
		t.askAll(servers, peers)
	}
	for !t.majority(servers, peers, round) {
		select {
		case <-t.heard:
		case <-t.deadline.C:
			if !few {
				return 0, errNoLeader
			}
			few = false
			t.askAll(servers, peers)
		case <-t.ctx.Done():
			return 0, errNoLeader
		case <-ctx.Done():
			return 0, errStopped
		}
	}
	return t.committed()
}

// othersAfter is how long the voters that were asked first may take before all are asked.
const othersAfter = 2 * time.Millisecond

// askFew asks as many voters as a majority needs, among those that answered the previous round. It
// reports whether there were enough. Distant voters are always all asked, because the fastest ones
// decide the latency.
func askFew(servers []raft.Server, peers map[raft.ServerID]*peer, round uint64) bool {
	missing := 0
	for _, s := range servers {
		if s.Suffrage == raft.Voter {
			missing++
		}
	}
	missing /= 2
	for _, s := range servers {
		if p := peers[s.ID]; missing > 0 && p != nil && s.Suffrage == raft.Voter && p.agreed.Load()+1 >= round {
			p.wakeUp()
			missing--
		}
	}
	return missing == 0
}

func (t *leadership) askAll(servers []raft.Server, peers map[raft.ServerID]*peer) {
	for _, s := range servers {
		if p := peers[s.ID]; p != nil && s.Suffrage == raft.Voter {
			p.wakeUp()
		}
	}
	t.deadline.Reset(answerWithin)
}

// majority reports whether a majority of the voters was in our term when asked in the round or
// later.
func (t *leadership) majority(servers []raft.Server, peers map[raft.ServerID]*peer, round uint64) bool {
	voters, agree := 0, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if p := peers[s.ID]; s.ID == t.instance.id || p != nil && p.agreed.Load() >= round {
			agree++
		}
	}
	return agree > voters/2
}

// vouch is confirm for the reads of a follower that was in our term when it asked: where two are a
// majority, nobody else needs to be asked.
func (t *leadership) vouch(peer raft.ServerID, term uint64) (index uint64, ok bool) {
	if term != t.term || inject.Off("late-answers") {
		return 0, false
	}
	voters, here := 0, 0
	for _, s := range t.instance.servers() {
		if s.Suffrage == raft.Voter {
			voters++
			if s.ID == peer || s.ID == t.instance.id {
				here++
			}
		}
	}
	if here <= voters/2 {
		return 0, false
	}
	index, err := t.committed()
	return index, err == nil
}

func (t *leadership) committed() (uint64, error) {
	// The order counts: a follower's commit index may stand on an entry that the state does not
	// see.
	index := t.instance.CommitIndex()
	if !t.stands() {
		return 0, errNoLeader
	}
	return index, nil
}
