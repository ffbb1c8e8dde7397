package stall

import (
	"slices"
	"sync"
	"time"
)

// Syncs keeps the durations of a log's last five syncs. The zero value is ready.
type Syncs struct {
	mu   sync.Mutex
	last [5]struct {
		ended time.Time
		took  time.Duration
	}
	newest int
}

// syncMemory lets an idle log forget that its disk was slow.
const syncMemory = 2 * time.Minute

// Add notes a sync that has just ended.
func (s *Syncs) Add(took time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.newest = (s.newest + 1) % len(s.last)
	s.last[s.newest].ended, s.last[s.newest].took = time.Now(), took
}

// Latest returns the duration of the last sync.
func (s *Syncs) Latest() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last[s.newest].took
}

// Median counts missing and old syncs as instant, so it takes three slow ones to raise it.
func (s *Syncs) Median() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	var recent [len(s.last)]time.Duration
	for i, x := range s.last {
		if time.Since(x.ended) < syncMemory {
			recent[i] = x.took
		}
	}
	slices.Sort(recent[:])
	return recent[len(recent)/2]
}
