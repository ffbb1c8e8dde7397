package intent

import (
	"slices"
	"sync"

	"github.com/conclave-secrets/conclave/core/state"
)

// maxWarnings is how many warnings of revocations the leader keeps in memory.
const maxWarnings = 1000

// Warning is that of a revocation.
type Warning struct {
	Ending
	// Namespace is the ID of the lease's namespace, and Mount the prefix of its mount.
	Namespace, Mount string
	Text             string
}

// warnings keeps the latest warnings for requests that wait while the job revokes their leases.
type warnings struct {
	mu     sync.Mutex
	latest []Warning
	total  int
}

// keep runs before the change is confirmed, so a request that sees the lease gone finds them.
func (w *warnings) keep(at state.Key, made *step) {
	r := made.record
	if r.Ended == "" {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, text := range made.call.Warnings {
		w.latest = append(w.latest, Warning{Ending{at.Path, r.Ended, r.Holder, r.Origin}, at.Namespace, mountOf(at.Path), text})
		w.total++
	}
	w.latest = w.latest[max(0, len(w.latest)-maxWarnings):]
}

// WatchWarnings returns a function that returns the warnings of the revocations made since, and
// whether those are all of them.
func (s *Store) WatchWarnings() func() (since []Warning, complete bool) {
	w := &s.warnings
	w.mu.Lock()
	defer w.mu.Unlock()
	before := w.total
	return func() ([]Warning, bool) {
		w.mu.Lock()
		defer w.mu.Unlock()
		first := len(w.latest) - (w.total - before)
		return slices.Clone(w.latest[max(0, first):]), first >= 0
	}
}
