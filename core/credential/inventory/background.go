package inventory

import (
	"context"
	"time"

	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Requests apply the remaining changes themselves, so these intervals affect only their latency.
const (
	// drainEvery is short, because the feed holds only the latest changes.
	drainEvery = 250 * time.Millisecond
	// A round updates the namespaces with changed credentials. A sweep updates all, for changed
	// settings and for rows that time has outdated.
	roundEvery, sweepEvery = 2 * time.Second, 30 * time.Second
)

// run keeps the index current.
func (s *Store) run(ctx context.Context) {
	s.index.background.Store(&ctx)
	var round, sweep time.Time
	var before map[string]bool
	for sleep.About(ctx, drainEvery) {
		root, err := s.drain()
		if err != nil || time.Since(round) < roundEvery {
			continue
		}
		touched, all := s.index.takeTouched()
		if all = all || time.Since(sweep) >= sweepEvery; all {
			sweep = time.Now()
		}
		for in := range root.Namespaces() {
			if id := in.Namespace(); ctx.Err() == nil && (all || touched[id] || before[id]) {
				err := s.refresh(id, all || !touched[id])
				if all && domain.IgnoreTransient(err) != nil {
					s.host.Logger().Warn("cannot update the index of credentials", "cause", fault.Detail(err))
				}
			}
		}
		round, before = time.Now(), touched
	}
}

func (ix *index) takeTouched() (namespaces map[string]bool, all bool) {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	namespaces, all = ix.touched, ix.lost
	ix.touched, ix.lost = map[string]bool{}, false
	return namespaces, all
}

// refresh updates the mounts of a namespace. Summaries are computed only in sweeps and after writes
// have paused, because the next write discards them.
func (s *Store) refresh(namespace string, summarize bool) error {
	return domain.Read(s.host, func(root *state.View) error {
		v, open := root.In(namespace)
		if !open {
			return nil
		}
		mounts, err := s.mounts.Table(v)
		if err != nil {
			return err
		}
		s.index.keepMounts(namespace, mounts)
		for path, m := range mounts.ByPath {
			if !Indexed(m) {
				continue
			}
			t, err := s.Table(v, m, path, s.host.Node().Now())
			if err != nil {
				return err
			}
			if summarize {
				t.root.groups()
				t.root.trigrams()
			}
		}
		return nil
	})
}
