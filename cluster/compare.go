package cluster

import (
	"cmp"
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
// stream sends its summary as JSON, and the other responds with its own.
const (
	comparison = "conclave-history/1"
	maxSummary = 1 << 20
	// compareInterval is the pause between two comparisons with the same member.
	compareInterval = time.Second
	// recentlyCompared is for how long a comparison shows that a member is running.
	recentlyCompared = 3 * compareInterval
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
	// HasQuorum is set if the node has a leader, or reaches enough voters of its history to elect
	// one.
	HasQuorum bool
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
		HasQuorum: n.hasQuorum(inst),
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

// hasQuorum stays true during an election, because a node without a leader compares with all
// members.
func (n *Node) hasQuorum(inst *instance) bool {
	all, reached := voters(inst.servers()), 0
	for _, id := range all {
		if id == inst.id || n.comparisons.hasJustAgreed(string(id)) {
			reached++
		}
	}
	return n.Leader() != "" || reached > len(all)/2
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
	n.comparisons.noteLog(peer, theirs, !n.conflicts.has(peer))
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
	// seen is when the member last sent a summary. It agrees if it has this node's history.
	seen   time.Time
	agrees bool
	voter  bool
	end    Position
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

func (c *comparisons) noteLog(peer string, theirs *summary, agrees bool) {
	c.update(peer, func(p *comparedPeer) {
		p.seen, p.agrees, p.voter = time.Now(), agrees, theirs.Voter
		p.end = Position{Term: theirs.End.Term, Index: theirs.End.Index}
	})
}

func (p comparedPeer) hasJustAgreed() bool { return p.agrees && time.Since(p.seen) < recentlyCompared }

func (c *comparisons) hasJustAgreed(peer string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.peers[peer].hasJustAgreed()
}

// triedAll reports whether each member has told of its log, or has failed to.
func (c *comparisons) triedAll(peers []string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !slices.ContainsFunc(peers, func(id string) bool { return c.peers[id].tried.IsZero() && c.peers[id].seen.IsZero() })
}

// newestAgreeing returns the member with this node's history whose log was the newest when it was
// last compared, if that is newer than a position. The member may have stopped since.
func (c *comparisons) newestAgreeing(members []string, than Position) (newest string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range members {
		if p := c.peers[id]; p.agrees && p.end.After(than) {
			newest, than = id, p.end
		}
	}
	return newest
}

// NewestOfHistory returns the member, perhaps this one, that has the newest log of this node's
// history, as far as this process has seen.
func (n *Node) NewestOfHistory() string {
	inst := n.instance.Load()
	own, err := n.Position()
	if inst == nil || err != nil {
		return n.cfg.ID
	}
	return cmp.Or(n.comparisons.newestAgreeing(n.otherMembers(inst), own), n.cfg.ID)
}

// knowsNewerVoter reports whether a voter has just shown a log that is newer than a position.
func (c *comparisons) knowsNewerVoter(than Position) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for p := range maps.Values(c.peers) {
		if p.hasJustAgreed() && p.voter && p.end.After(than) {
			return true
		}
	}
	return false
}
