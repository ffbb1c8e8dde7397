// Package quota measures requests against budgets that the nodes of a cluster share.
//
// Each node judges by what it has in memory, so a request waits for nobody. A few times a second it
// tells the leader what it has let pass, and the leader's pool answers with what is left for all
// and with how many share it. What several nodes have let pass at the same moment beyond the budget
// is a debt that all of them pay off before anything else passes: over a few intervals the budget
// holds.
package quota

import (
	"hash/maphash"
	"sync"
	"time"
)

// Key names a budget: that of somebody under a quota of a namespace.
type Key struct{ Namespace, Quota, Who string }

// Limit is the size of a budget.
type Limit struct {
	// Rate is how many requests a second it grows by, and Burst how many it holds.
	Rate, Burst float64
	// Block is for how long everything is refused after the first refusal.
	Block time.Duration
}

// Use is what a node reports of a budget, and what the pool answers.
type Use struct {
	Key   Key
	Limit Limit
	// Spent is what the node has let pass since its last report.
	Spent float64
	// Level is what is left for all Nodes together: in a report, as far as the node knows.
	Level float64
	Nodes int
	// Blocked is for how long everything is refused from now on.
	Blocked time.Duration
}

const (
	shards = 32
	// most budgets in a shard: a hundred thousand in all, some 30 MB.
	most = 3200
	// quiet is how long the word of the pool counts.
	quiet = 3 * time.Second
	// unshared is the part of a budget that a node may use without a word: so little of it changes
	// nothing, and most callers use no more.
	unshared = 0.03
)

// Meter holds the budgets of one node. Its zero value is ready.
type Meter struct {
	shards [shards]shard
	seed   maphash.Seed
	once   sync.Once
}

type shard struct {
	mu      sync.Mutex
	buckets map[Key]*bucket
}

type bucket struct {
	limit   Limit
	level   float64
	nodes   float64 // that share it
	at      time.Time
	heard   time.Time // from the pool
	told    time.Time // to the pool
	spent   float64   // since then
	refused bool      // since then
	blocked time.Time
}

func (b *bucket) fill(now time.Time) {
	if now.Sub(b.heard) > quiet {
		b.nodes = 1
	}
	if passed := now.Sub(b.at); passed > 0 {
		b.level = min(b.limit.Burst/b.nodes, b.level+passed.Seconds()*b.limit.Rate/b.nodes)
		b.at = now
	}
}

// block refuses everything for a while, unless it is refused for longer already.
func (b *bucket) block(now time.Time, d time.Duration) {
	if until := now.Add(d); d > 0 && until.After(b.blocked) {
		b.blocked = until
	}
}

// isFresh reports whether a new bucket would be the same.
func (b *bucket) isFresh(now time.Time) bool {
	b.fill(now)
	return b.nodes == 1 && b.level >= b.limit.Burst && now.After(b.blocked)
}

func (m *Meter) shard(k Key) *shard {
	m.once.Do(func() { m.seed = maphash.MakeSeed() })
	return &m.shards[maphash.Comparable(m.seed, k)%shards]
}

// Take lets n requests pass, or returns how long to wait before trying again.
func (m *Meter) Take(k Key, l Limit, n float64, now time.Time) (wait time.Duration) {
	s := m.shard(k)
	s.mu.Lock()
	defer s.mu.Unlock()
	b := s.bucket(k, l, now)
	b.fill(now)
	// What costs more than the whole budget passes when that is full.
	need := min(n, l.Burst/b.nodes)
	switch {
	case now.Before(b.blocked):
		wait = b.blocked.Sub(now)
	case b.level < need:
		wait = time.Duration((need - b.level) / l.Rate * b.nodes * float64(time.Second))
		b.block(now, l.Block)
		wait = max(wait, l.Block)
	default:
		b.level -= n
		b.spent += n
		return 0
	}
	b.refused = true
	return max(wait, time.Millisecond)
}

func (s *shard) bucket(k Key, l Limit, now time.Time) *bucket {
	b := s.buckets[k]
	if b == nil || b.limit != l {
		if s.buckets == nil {
			s.buckets = map[Key]*bucket{}
		}
		if len(s.buckets) >= most {
			s.makeRoom(now)
		}
		b = &bucket{limit: l, level: l.Burst, nodes: 1, at: now, told: now}
		s.buckets[k] = b
	}
	return b
}

// makeRoom forgets those that need no memory, and if they are too few any others: whoever comes
// with so many names must not be able to fill it.
func (s *shard) makeRoom(now time.Time) {
	for k, b := range s.buckets {
		if b.isFresh(now) {
			delete(s.buckets, k)
		}
	}
	for k := range s.buckets {
		if len(s.buckets) <= most*7/8 {
			break
		}
		delete(s.buckets, k)
	}
}

// Report returns what the pool should know, and forgets what nobody needs to.
func (m *Meter) Report(now time.Time) (uses []Use) {
	for i := range m.shards {
		s := &m.shards[i]
		s.mu.Lock()
		for k, b := range s.buckets {
			if grown := now.Sub(b.told).Seconds() * b.limit.Rate; b.refused || b.spent > unshared*min(grown, b.limit.Burst) {
				uses = append(uses, Use{Key: k, Limit: b.limit, Spent: b.spent, Level: b.level * b.nodes, Blocked: max(b.blocked.Sub(now), 0)})
				b.spent, b.refused, b.told = 0, false, now
			} else if b.isFresh(now) {
				delete(s.buckets, k)
			}
		}
		s.mu.Unlock()
	}
	return uses
}

// Learn takes the answer of the pool to a report.
func (m *Meter) Learn(uses []Use, now time.Time) {
	for _, u := range uses {
		s := m.shard(u.Key)
		s.mu.Lock()
		if b := s.buckets[u.Key]; b != nil && b.limit == u.Limit {
			b.nodes, b.heard, b.at = float64(max(u.Nodes, 1)), now, now
			b.level = min(u.Level, b.limit.Burst)/b.nodes - b.spent
			b.block(now, u.Blocked)
		}
		s.mu.Unlock()
	}
}

// Pool is the leader's: what is left of the budgets that several nodes draw on. Its zero value is
// ready. A new leader begins with what the first node to report knows, so that nobody gains by a
// failover.
type Pool struct {
	mu      sync.Mutex
	budgets map[Key]*budget
}

type budget struct {
	bucket
	seen map[string]time.Time // by node
}

// Merge takes the report of a node and fills in the answer.
func (p *Pool) Merge(node string, uses []Use, now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.budgets == nil {
		p.budgets = map[Key]*budget{}
	}
	if len(p.budgets) > shards*most {
		clear(p.budgets)
	}
	for i := range uses {
		u := &uses[i]
		b := p.budgets[u.Key]
		if b == nil || b.limit != u.Limit {
			b = &budget{bucket{limit: u.Limit, level: u.Level + u.Spent, nodes: 1, at: now}, map[string]time.Time{}}
			p.budgets[u.Key] = b
		}
		b.fill(now)
		b.level -= u.Spent
		b.block(now, u.Blocked)
		b.seen[node] = now
		for name, last := range b.seen {
			if now.Sub(last) > quiet {
				delete(b.seen, name)
			}
		}
		u.Level, u.Nodes, u.Blocked = b.level, len(b.seen), max(b.blocked.Sub(now), 0)
	}
}

// Tidy forgets budgets that nobody draws on.
func (p *Pool) Tidy(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for k, b := range p.budgets {
		if b.isFresh(now) {
			delete(p.budgets, k)
		}
	}
}
