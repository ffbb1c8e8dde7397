package quota

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// Talker is somebody who makes requests.
type Talker struct{ Namespace, Kind, Name, ID string }

// Count is what a talker did.
type Count struct {
	Talker            Talker
	Requests, Refused uint64
}

// Talkers count the requests of those who make the most (Misra and Gries, 1982): who makes more
// than a thousandth of all is among them, however many there are. The zero value is ready.
type Talkers struct {
	mu     sync.Mutex
	counts map[Talker]*Count
}

const mostTalkers = 1000

// Add counts requests.
func (t *Talkers) Add(who Talker, requests, refused uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.counts[who]
	if c == nil {
		if t.counts == nil {
			t.counts = map[Talker]*Count{}
		}
		for len(t.counts) >= mostTalkers {
			t.lower()
		}
		c = &Count{Talker: who}
		t.counts[who] = c
	}
	c.Requests += requests
	c.Refused += refused
}

// lower takes as much from each as the least have, who are forgotten.
func (t *Talkers) lower() {
	least := ^uint64(0)
	for _, c := range t.counts {
		least = min(least, c.Requests)
	}
	for who, c := range t.counts {
		if c.Requests -= least; c.Requests == 0 {
			delete(t.counts, who)
		}
	}
}

// Drain returns the counts of the most active, and starts anew.
func (t *Talkers) Drain(most int) []Count {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := t.top(most)
	t.counts = nil
	return all
}

func (t *Talkers) top(most int) []Count {
	all := make([]Count, 0, len(t.counts))
	for _, c := range t.counts {
		all = append(all, *c)
	}
	slices.SortFunc(all, func(a, b Count) int {
		return cmp.Or(cmp.Compare(b.Requests, a.Requests), cmp.Compare(a.Talker.ID, b.Talker.ID))
	})
	return all[:min(most, len(all))]
}

// Recent are the talkers of the last minute or two. The zero value is ready.
type Recent struct {
	mu        sync.Mutex
	now, last Talkers
	since     time.Time // of now
	before    time.Time // of last
}

// Add counts what a node has drained.
func (r *Recent) Add(counts []Count, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.turn(now)
	for _, c := range counts {
		r.now.Add(c.Talker, c.Requests, c.Refused)
	}
}

func (r *Recent) turn(now time.Time) {
	if passed := now.Sub(r.since); passed > time.Minute {
		r.last.counts, r.before = r.now.counts, r.since
		if passed > 2*time.Minute {
			r.last.counts, r.before = nil, now
		}
		r.now.counts, r.since = nil, now
	}
}

// Forget begins anew.
func (r *Recent) Forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.now.counts, r.last.counts = nil, nil
}

// Top returns the most active, and since when they are counted.
func (r *Recent) Top(most int, now time.Time) ([]Count, time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.turn(now)
	var both Talkers
	for _, t := range []*Talkers{&r.last, &r.now} {
		for who, c := range t.counts {
			both.Add(who, c.Requests, c.Refused)
		}
	}
	since := r.since
	if r.last.counts != nil {
		since = r.before
	}
	return both.top(most), since
}
