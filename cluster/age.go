package cluster

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

var errAgeUnknown = fault.New(fault.Unavailable, "this node has not caught up with a leader since it started")

// StaleView returns the state of this node without asking anybody, the time by which to judge it,
// and its age: the state includes every write acknowledged more than age before the call. See
// DESIGN.md for why.
func (n *Node) StaleView() (s *fsm.State, now time.Time, age time.Duration, err error) {
	if err := n.Serving(); err != nil {
		return nil, now, 0, err
	}
	here := n.moment()
	s = n.cfg.FSM.State()
	c, ok := n.confirmed.newest(s.Index())
	if !ok {
		return nil, now, 0, errAgeUnknown
	}
	age = max(here.uptime-c.uptime, 0)
	// The cluster's time is counted by a clock that stands still during a suspension.
	suspended := max(age-here.counted.Sub(c.counted), 0)
	return s, n.clock.now(n.cfg.SetBack(s)).Add(suspended), age + age/maxDrift, nil
}

// maxDrift is how much slower than true time a clock may run: one part in so many. NTP corrects
// half of that at most.
const maxDrift = 1000

// moment is a point in time by the two clocks of this machine that never jump.
type moment struct {
	uptime  time.Duration
	counted time.Time
}

func (n *Node) moment() moment { return moment{counted: time.Now(), uptime: n.cfg.Uptime()} }

// confirmation says that every write acknowledged before a moment has this index or a lower one.
type confirmation struct {
	moment
	index uint64
}

// confirmations are the newest that the state has reached, and those after it, oldest first.
type confirmations struct {
	mu   sync.Mutex // of writers
	list atomic.Pointer[[]confirmation]
}

// maxUnreached bounds the confirmations of a node that lags. Beyond it the last one is replaced.
const maxUnreached = 32

func (cs *confirmations) all() []confirmation {
	if list := cs.list.Load(); list != nil {
		return *list
	}
	return nil
}

// newest returns the last confirmation that a state at the index has reached.
func (cs *confirmations) newest(applied uint64) (confirmation, bool) {
	for _, c := range slices.Backward(cs.all()) {
		if c.index <= applied || inject.Off("age-applied") {
			return c, true
		}
	}
	return confirmation{}, false
}

func (cs *confirmations) add(c confirmation, applied uint64) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	list := cs.all()
	if len(list) > 0 && c.uptime < list[len(list)-1].uptime {
		return
	}
	for len(list) > 1 && list[1].index <= applied {
		list = list[1:]
	}
	list = append(slices.Clip(list[:min(len(list), maxUnreached)]), c)
	cs.list.Store(&list)
}

// ageRound is a read index that the leader's heartbeats confirm, so that it costs no message.
type ageRound struct {
	confirmation
	round uint64
	// beats is how many heartbeats each member had answered before the index was read.
	beats map[*peer]uint64
}

// ageProof tells a member that an index covers every write acknowledged before it answered a
// heartbeat.
type ageProof struct{ beat, index uint64 }

// confirmAge ends the round that is under way if a majority has answered it, and begins the next.
// The heartbeats that follow carry both.
func (t *leadership) confirmAge(servers []raft.Server, peers map[raft.ServerID]*peer) {
	n := t.node
	if n.leadership.Load() != t || n.Serving() != nil {
		return
	}
	if r := t.ageRound; r != nil {
		if !t.majority(servers, peers, r.round) && !inject.Off("age-majority") || !t.stands() {
			return
		}
		n.confirmed.add(r.confirmation, n.cfg.FSM.State().Index())
		for p, beat := range r.beats {
			p.proof.Store(&ageProof{beat, r.index})
		}
	}
	// In this order: the moments, the index, and the round that only later questions belong to.
	r := &ageRound{beats: make(map[*peer]uint64, len(peers))}
	for _, p := range peers {
		r.beats[p] = p.beats.Load()
	}
	r.moment = n.moment()
	var err error
	if r.index, err = t.committed(); err == nil {
		r.round, t.ageRound = t.round.Add(1), r
	}
}

// tellAge puts the newest proof into a heartbeat, if it speaks of one on the same stream: another
// stream may have led to another process.
func (p *peer) tellAge(q *frame) {
	if proof := p.proof.Swap(nil); proof != nil && proof.beat > p.formerBeats {
		q.index, q.wall = proof.index, int64(p.beats.Load()-proof.beat)
	}
}

// answeredBeats are the moments before a member answered the last heartbeats of one stream.
type answeredBeats struct {
	count   int64
	moments [32]moment
}

// noteBeat takes the proof that a heartbeat carries, and notes the moment for a later one.
func (n *Node) noteBeat(b *answeredBeats, q *frame) {
	const kept = int64(len(b.moments))
	here := n.moment()
	if back := q.wall; q.index != 0 && back >= 0 && back < min(b.count, kept) {
		c := confirmation{b.moments[(b.count-1-back)%kept], q.index}
		if inject.Off("age-from-before") {
			c.moment = here
		}
		n.confirmed.add(c, n.cfg.FSM.State().Index())
	}
	b.moments[b.count%kept] = here
	b.count++
}
