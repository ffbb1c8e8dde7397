package findings

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	interval = 500 * time.Millisecond
	// reportsPerRound keeps one namespace from delaying the others for long.
	reportsPerRound = 50
	// A transaction takes steps until it has this many, or touches this many records. One more step
	// can add the events of maxMatches rotations for 50 webhooks.
	maxSteps   = 64
	maxTouched = 500
)

// run files reports and keeps the matches current, while this node leads.
func (s *Store) run(ctx context.Context, _ uint64) error {
	defer s.publishCounts(nil)
	var follower *inventory.Follower
	watches := map[string]*watch{}
	// The job rests for as long as it worked, so reporters can keep it busy only half of the time.
	for rest := interval; sleep.About(ctx, rest); {
		began := time.Now()
		var active []string
		_ = domain.Read(s.Host, func(root *state.View) error { // a sealed node has no active namespaces
			for in := range root.Namespaces() {
				if in.RevisionOf(keysPath) != 0 && in.Count(findingPrefix)+in.Count(reportsPrefix) > 0 {
					active = append(active, in.Namespace())
				}
			}
			return nil
		})
		for id, w := range watches {
			if !slices.Contains(active, id) {
				w.forget()
				delete(watches, id)
			}
		}
		if len(watches) == 0 {
			follower = s.Inventory.Follow()
		}
		for _, id := range active {
			if watches[id] == nil {
				watches[id] = newWatch(s, id, follower)
			}
			if err := watches[id].round(ctx); err != nil {
				watches[id].forget() // the next round compares everything again
				delete(watches, id)
				if domain.IgnoreTransient(err) != nil && ctx.Err() == nil {
					s.Host.Logger().Warn("cannot compare findings with the store yet", "cause", fault.Detail(err))
				}
			}
		}
		s.publishCounts(slices.Collect(maps.Values(watches)))
		rest = max(interval, time.Since(began))
	}
	return nil
}

// read calls do with the current view of a namespace while the keys are in use.
func (s *Store) read(namespace string, do func(in *state.View) error) error {
	return domain.Read(s.Host, func(root *state.View) error {
		in, open := root.In(namespace)
		if !open {
			return state.ErrSealed
		}
		return do(in)
	})
}

// step buffers one change. It can run several times.
type step func(c *change) error

// commit runs steps in order, in as many transactions as they need.
func (s *Store) commit(ctx context.Context, namespace string, steps []step) error {
	for len(steps) > 0 {
		taken := 0
		_, err := domain.Change(ctx, s.Host, func(tx *state.Tx) error {
			in, open := tx.View.In(namespace)
			if !open {
				return state.ErrSealed
			}
			c := &change{Store: s, tx: tx.In(in), now: s.Host.Node().Now()}
			for taken = 0; taken < min(len(steps), maxSteps) && tx.Touched() < maxTouched; taken++ {
				if err := steps[taken](c); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
		steps = steps[taken:]
	}
	return nil
}
