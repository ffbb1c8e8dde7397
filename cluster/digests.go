package cluster

import (
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/internal/inject"
)

// check is the checkpoint at which the leader compares the states of the members.
type check struct {
	index atomic.Uint64
	since time.Time
	over  bool // a majority was found equal, or too few members have a digest for it
}

// judgeAfter is how long the leader waits for more answers when those that it has decide nothing.
const judgeAfter = 5 * time.Second

// compare compares the digests that the members have at the same checkpoint. A member that differs
// from a majority learns that it may not serve; where no majority is equal, nobody may. All keep
// voting: the log is not in doubt.
func (t *leadership) compare(members []member) {
	if inject.Off("state-digests") {
		return
	}
	newest := uint64(0)
	for _, c := range t.node.cfg.FSM.State().Checkpoints() {
		newest = max(newest, c.Index)
	}
	c := &t.check
	if at := c.index.Load(); at == 0 || c.over && newest > at {
		c.index.Store(newest)
		c.since, c.over = time.Now(), false
		return
	}
	common, verdict := tally(members, c.index.Load())
	switch verdict {
	case equal:
		c.over = true
	case split:
		if time.Since(c.since) < judgeAfter {
			return
		}
	case open: // who was restored from a newer snapshot never answers
		c.over = time.Since(c.since) >= judgeAfter
		return
	}
	for _, m := range members {
		t.sentence(&m, verdict == split, m.digest != common)
	}
}

type verdict uint8

const (
	open  verdict = iota // too few answers
	equal                // a majority of the voters has the same digest
	split                // the answers differ and none has a majority
)

// tally counts the digests of the voters at a checkpoint.
func tally(members []member, at uint64) (common [32]byte, v verdict) {
	voters, votes := 0, map[[32]byte]int{}
	for _, m := range members {
		if !m.votes() {
			continue
		}
		voters++
		if m.fresh() && m.checkpoint == at && at != 0 {
			votes[m.digest]++
		}
	}
	for digest, count := range votes {
		if count > voters/2 {
			return digest, equal
		}
	}
	if len(votes) > 1 {
		return common, split
	}
	return common, open
}

// sentence tells a member what was found about its state.
func (t *leadership) sentence(m *member, split, differs bool) {
	flags := flagJudged
	switch {
	case split:
		flags |= flagSplit
	case m.checkpoint != t.check.index.Load():
		return // it has not got there yet, and what was found before stands
	case differs:
		flags |= flagDiffers
	}
	if m.self {
		t.node.judge(flags)
	} else if p := (*t.peers.Load())[m.ID]; p != nil {
		p.orders.Store(uint32(flags))
	}
	if flags == flagJudged {
		t.alarms.clear("state/" + string(m.ID))
	} else if !m.self {
		t.alarms.raise("state/"+string(m.ID), "the state of %s differs from the other voters at entry %d; remove the node and join it again",
			nameOf(m.ID), m.checkpoint)
	}
}

// judge takes over what the leader has found about the state of this node.
func (n *Node) judge(flags uint8) {
	switch {
	case flags&flagSplit != 0:
		n.doubt("the states of the voters differ and no state is shared by a majority of them; the cluster rejects all requests until an operator restores it")
	case flags&flagDiffers != 0:
		n.doubt("the state of this node differs from the other nodes; remove the node and join it again")
	default:
		n.doubt("")
	}
}
