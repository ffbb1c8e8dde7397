package cluster

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// conflicts are the members whose history differs from this node's. The node accepts no entries,
// snapshots, votes or probes from them. A conflict lasts as long as the member's process, because
// the next one can have another disk.
type conflicts struct {
	mu      sync.RWMutex
	members map[string]conflict
}

// conflict is empty while only the gate has found it.
type conflict struct {
	theirs     *summary
	divergence *Divergence
	compared   time.Time
}

func (c *conflicts) get(peer string) (conflict, bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	found, ok := c.members[peer]
	return found, ok
}

func (c *conflicts) has(peer string) bool {
	_, found := c.get(peer)
	return found
}

func (c *conflicts) all() map[string]conflict {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return maps.Clone(c.members)
}

func (c *conflicts) noteRejection(peer string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.members[peer]; !known {
		c.members[peer] = conflict{}
	}
}

func (c *conflicts) set(peer string, found conflict) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.members[peer] = found
}

// forgetAll is for a node that has removed all other members.
func (c *conflicts) forgetAll() {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.members)
}

// endWithProcess forgets a conflict with an earlier process of a member.
func (c *conflicts) endWithProcess(peer string, current uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if theirs := c.members[peer].theirs; theirs != nil && theirs.Process != current {
		delete(c.members, peer)
	}
}

// processOf returns summary.Rejects for a member.
func (c *conflicts) processOf(peer string) *uint64 {
	switch found, ok := c.get(peer); {
	case !ok:
		return nil
	case found.theirs == nil:
		return new(uint64)
	default:
		return &found.theirs.Process
	}
}

// toCompare returns the nodes in conflict that are members, or that have not been compared yet.
func (c *conflicts) toCompare(members []string) (peers []string) {
	for peer, found := range c.all() {
		if found.theirs == nil || slices.Contains(members, peer) {
			peers = append(peers, peer)
		}
	}
	return peers
}

// HasOtherHistory reports whether this node has found that a member's history differs from its own.
func (n *Node) HasOtherHistory(member string) bool { return n.conflicts.has(member) }

// OtherQuorum returns the running nodes that have another history and a quorum for it, in order.
func (n *Node) OtherQuorum() (names []string) {
	for peer, c := range n.conflicts.all() {
		if c.isRecent() && c.theirs.HasQuorum {
			names = append(names, nameOf(peer))
		}
	}
	slices.Sort(names)
	return names
}

// isRecent reports whether the member has just been compared, and so is running.
func (c conflict) isRecent() bool { return time.Since(c.compared) < recentlyCompared }

// examine compares a member's summary with this node's history, and notes the result.
func (n *Node) examine(peer string, theirs *summary) error {
	inst := n.instance.Load()
	if inst == nil {
		return errStopped
	}
	n.examining.Lock()
	defer n.examining.Unlock()
	n.conflicts.endWithProcess(peer, theirs.Process)
	own := n.history()
	if !n.conflicts.has(peer) && !n.isRejectedBy(theirs) && !n.contradicts(inst, own, theirs) {
		n.learnOf(theirs.Unrecorded)
		return nil
	}
	d, err := n.describeDivergence(own, peer, theirs)
	if err != nil {
		return err
	}
	if theirs.Confirmed > d.Base && n.confirmedAt(n.cfg.FSM.State()) > d.Base {
		// Operators have confirmed both sides while they were apart, which settles nothing.
		again := *d
		again.Base = DivergenceRevision(n.cfg.FSM.State())
		n.learnOf(&again)
	}
	n.conflicts.set(peer, conflict{theirs, d, time.Now()})
	n.observe(d)
	return nil
}

func (n *Node) isRejectedBy(theirs *summary) bool {
	return theirs.Rejects != nil && (*theirs.Rejects == 0 || *theirs.Rejects == n.process)
}

// contradicts reports whether a summary proves that a member and this node have different
// histories.
func (n *Node) contradicts(inst *instance, own history, theirs *summary) bool {
	if _, diverged := forkOf(own, theirs.Applied); diverged {
		return true
	}
	if len(theirs.Samples) == 0 {
		return false
	}
	newest := theirs.Samples[0]
	return n.hasAppliedAnother(newest) || n.leadsWithout(inst, newest, theirs.Term)
}

// leadsWithout reports whether this node leads although its log lacks an entry that a member had
// applied by some term. Every leader of that term or a later one must have the entry.
func (n *Node) leadsWithout(inst *instance, entry EntryID, appliedBy uint64) bool {
	term := inst.leads()
	if term == 0 || term < appliedBy {
		return false
	}
	lacks := entry.Index > n.appliedIndex() && !n.contains(entry)
	// A snapshot may have replaced the entry meanwhile.
	return lacks && entry.Index > n.appliedIndex() && inst.leads() == term
}

func (n *Node) describeDivergence(own history, peer string, theirs *summary) (*Divergence, error) {
	end, err := n.lastEntry()
	if err != nil {
		return nil, err
	}
	base := lastCommonMilestone(own, theirs.Applied)
	d := &Divergence{Base: base.Index, Fork: n.findFork(own, theirs, base), ForkTime: timeOf(base.Time)}
	if entry, stored := n.storedEntry(d.Fork); stored && entry.Appended != 0 {
		d.ForkTime = entry.Time()
	}
	d.Sides = [2]Side{
		{Member: n.cfg.ID, Began: own.termBegunAfter(d.Fork), End: end, Epoch: n.cfg.FSM.State().Epoch()},
		{Member: peer, Began: theirs.Applied.termBegunAfter(d.Fork), End: theirs.End, Epoch: theirs.Epoch},
	}
	return d, nil
}

// findFork returns the last entry that two histories share. Milestones give it exactly if a term
// begins there, as it does after every restart. Otherwise the result can be an earlier entry.
func (n *Node) findFork(own history, theirs *summary, base milestone) uint64 {
	fork, exact := forkOf(own, theirs.Applied)
	shared := base.Index
	for _, sample := range theirs.Samples {
		stored, found := n.storedEntry(sample.Index)
		switch {
		case found && !stored.differs(sample):
			shared = max(shared, sample.Index)
		case found && sample.Index <= fork:
			exact = false
		}
	}
	if exact {
		return fork
	}
	return shared
}

// describeAgain repeats the comparisons with what this node has applied since.
func (n *Node) describeAgain() {
	n.examining.Lock()
	defer n.examining.Unlock()
	for peer, c := range n.conflicts.all() {
		if c.theirs == nil {
			continue
		}
		if d, err := n.describeDivergence(n.history(), peer, c.theirs); err == nil {
			n.observe(d)
		}
	}
}
