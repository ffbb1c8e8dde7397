package cluster

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// comparison is the protocol by which two members compare their histories. The one that opens the
// stream sends its summary as JSON, and the other responds with its own. Nodes before 0.6.0 do not
// respond.
const (
	comparison = "conclave-history/1"
	maxSummary = 1 << 20
	// compareInterval is the pause between two comparisons with the same member.
	compareInterval = time.Second
)

// summary describes the history of a node to another member.
type summary struct {
	// Process is a random number that changes when the node starts, perhaps with another disk.
	Process uint64
	Applied history
	// Samples are applied entries at growing distances from the newest, which is the first.
	Samples []EntryID
	// Term is the node's current term, read after Applied.
	Term  uint64
	End   EntryID // of the log
	Epoch uint64
	Voter bool
	// HasLeader is set if the node leads or follows, so its history has a quorum.
	HasLeader bool
	// Rejects is set if the node has a conflict with the receiver. It is the receiver's Process, or
	// 0 if the node has not learned that yet.
	Rejects *uint64
	// Unrecorded is a divergence that the node knows of and its state does not have.
	Unrecorded *Divergence
	// Confirmed is the index of the state's latest divergence record, unless the cluster is on
	// hold.
	Confirmed uint64
}

func (n *Node) summarize(inst *instance, peer string) (*summary, error) {
	state := n.cfg.FSM.State()
	s := &summary{
		Process: n.process, Applied: n.history(), Epoch: state.Epoch(), Voter: slices.Contains(voters(inst.servers()), inst.id),
		Rejects: n.conflicts.processOf(peer), Unrecorded: n.unrecordedDivergence(), Confirmed: n.confirmedAt(state),
		HasLeader: n.Leader() != "",
	}
	oldest := max(n.newestSnapshot().Index, 1)
	for back := uint64(0); back+oldest <= s.Applied.Index; back = max(2*back, 1) {
		if entry, known := n.entryAt(s.Applied.Index - back); known {
			s.Samples = append(s.Samples, entry)
		}
	}
	s.Term = inst.CurrentTerm()
	var err error
	s.End, err = n.lastEntry()
	return s, err
}

// compareWith exchanges summaries with a member. If only this node finds a conflict, it exchanges
// them again, so that the member learns of it immediately.
func (n *Node) compareWith(ctx context.Context, peer string) error {
	theirs, err := n.exchangeSummaries(ctx, peer)
	if err == nil && theirs.Rejects == nil && n.conflicts.has(peer) {
		_, err = n.exchangeSummaries(ctx, peer)
	}
	return err
}

func (n *Node) exchangeSummaries(ctx context.Context, peer string) (*summary, error) {
	ctx, cancel := context.WithTimeout(ctx, dialWithin)
	defer cancel()
	conn, err := n.cfg.Network.Dial(ctx, peer, comparison)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := n.sendSummary(conn, peer); err != nil {
		return nil, err
	}
	return n.receiveSummary(conn, peer)
}

// answerComparisons responds to other members until ctx is done.
func (n *Node) answerComparisons(ctx context.Context) {
	var streams sync.WaitGroup
	defer streams.Wait()
	for incoming := n.cfg.Network.Accept(comparison); ; {
		select {
		case s, ok := <-incoming:
			if !ok {
				return
			}
			streams.Go(func() { n.answerComparison(ctx, s) })
		case <-ctx.Done():
			return
		}
	}
}

func (n *Node) answerComparison(ctx context.Context, s Stream) {
	ctx, cancel := context.WithTimeout(ctx, dialWithin)
	defer cancel()
	defer s.Close()
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	for n.instance.Load() == nil {
		if !sleep.For(ctx, maxPause) {
			return
		}
	}
	if _, err := n.receiveSummary(s, s.Peer); err == nil {
		_ = n.sendSummary(s, s.Peer) // the member tries again
	}
}

func (n *Node) sendSummary(conn net.Conn, peer string) error {
	inst := n.instance.Load()
	if inst == nil {
		return errStopped
	}
	own, err := n.summarize(inst, peer)
	if err != nil {
		return err
	}
	return json.NewEncoder(conn).Encode(own)
}

func (n *Node) receiveSummary(conn net.Conn, peer string) (*summary, error) {
	theirs := new(summary)
	if err := json.NewDecoder(io.LimitReader(conn, maxSummary)).Decode(theirs); err != nil {
		return nil, err
	}
	if err := n.examine(peer, theirs); err != nil {
		return nil, err
	}
	n.comparisons.noteLog(peer, theirs.End, theirs.Voter && !n.conflicts.has(peer))
	return theirs, nil
}

// watchHistories compares this node's history with those of other members whenever one of them may
// have returned with an old disk. A healthy cluster with a steady leader sends nothing.
func (n *Node) watchHistories(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for ctx.Err() == nil {
		if inst := n.instance.Load(); inst != nil && !inject.Off("compare-histories") {
			term := inst.CurrentTerm()
			for _, peer := range n.membersToCompare(inst) {
				if n.comparisons.begin(peer) {
					running.Go(func() { n.comparisons.end(leaderTerm{peer, term}, n.compareWith(ctx, peer)) })
				}
			}
			n.reportDivergence(inst)
		}
		select {
		case <-ctx.Done():
		case <-n.comparisons.wake:
		case <-time.After(sleep.Rounded(beat)):
		}
	}
}

func (n *Node) membersToCompare(inst *instance) []string {
	leader, others := n.Leader(), n.otherMembers(inst)
	peers := n.conflicts.toCompare(others)
	switch {
	case leader == "" || n.unrecordedDivergence() != nil:
		n.comparisons.forgetLeader()
		return append(peers, others...)
	case leader == n.cfg.ID:
		return append(peers, n.silentMembers()...)
	case !n.comparisons.isDone(leaderTerm{leader, inst.CurrentTerm()}):
		return append(peers, leader)
	}
	return peers
}

// silentMembers returns the members that do not respond to this leader's probes. One that has
// rejected the leader's entries may not know its address, and then cannot tell it why.
func (n *Node) silentMembers() (ids []string) {
	t := n.leadership.Load()
	if t == nil || inject.Off("compare-silent") {
		return nil
	}
	for _, m := range t.survey() {
		if !m.self && !m.fresh() {
			ids = append(ids, string(m.ID))
		}
	}
	return ids
}

func (n *Node) otherMembers(inst *instance) (ids []string) {
	for _, s := range inst.servers() {
		if s.ID != raft.ServerID(n.cfg.ID) {
			ids = append(ids, string(s.ID))
		}
	}
	return ids
}

// comparisons schedules the comparisons of a node, and remembers the logs that they showed.
type comparisons struct {
	wake chan struct{} // 1: a comparison may be due

	mu    sync.Mutex
	peers map[string]comparedPeer
}

type comparedPeer struct {
	running bool
	// tried is when the last attempt ended, and doneIn this node's term if it succeeded.
	tried  time.Time
	doneIn uint64
	// end is where the member's log ended at the time seen, if this node could vote for it.
	end  Position
	seen time.Time
}

func (c *comparisons) wakeUp() {
	select {
	case c.wake <- struct{}{}:
	default:
	}
}

func (c *comparisons) update(peer string, change func(*comparedPeer)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.peers[peer]
	change(&p)
	c.peers[peer] = p
}

// begin reports whether a comparison with a member is due. If so, the caller must call end.
func (c *comparisons) begin(peer string) (due bool) {
	c.update(peer, func(p *comparedPeer) {
		due = !p.running && time.Since(p.tried) >= compareInterval
		p.running = p.running || due
	})
	return due
}

func (c *comparisons) end(l leaderTerm, err error) {
	c.update(l.leader, func(p *comparedPeer) {
		p.running, p.tried = false, time.Now()
		if err == nil {
			p.doneIn = l.term
		}
	})
}

// repeatNow makes the next comparison with a member due immediately.
func (c *comparisons) repeatNow(peer string) {
	c.update(peer, func(p *comparedPeer) { p.tried, p.doneIn = time.Time{}, 0 })
	c.wakeUp()
}

func (c *comparisons) isDone(l leaderTerm) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.peers[l.leader].doneIn == l.term
}

// forgetLeader makes the node compare with its next leader, even if that is the same one in the
// same term: a machine can be reverted with its memory.
func (c *comparisons) forgetLeader() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, p := range c.peers {
		p.doneIn = 0
		c.peers[id] = p
	}
}

func (c *comparisons) noteLog(peer string, end EntryID, electable bool) {
	c.update(peer, func(p *comparedPeer) {
		p.end, p.seen = Position{}, time.Now()
		if electable {
			p.end = Position{Term: end.Term, Index: end.Index}
		}
	})
}

// triedAll reports whether each member has told of its log, or has failed to.
func (c *comparisons) triedAll(peers []string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !slices.ContainsFunc(peers, func(id string) bool { return c.peers[id].tried.IsZero() && c.peers[id].seen.IsZero() })
}

// knowsNewerVoter reports whether a voter has just shown a log that is newer than a position.
func (c *comparisons) knowsNewerVoter(than Position) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p := range maps.Values(c.peers) {
		if time.Since(p.seen) < 3*compareInterval && p.end.After(than) {
			return true
		}
	}
	return false
}
