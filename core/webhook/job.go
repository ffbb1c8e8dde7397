package webhook

import (
	"context"
	"errors"
	"strconv"
	"sync"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// looks is the pause between two looks for events.
	looks = 500 * time.Millisecond
	// maxWorkers bounds the webhooks that are served at a time, and maxExtra their additional
	// requests. Together they leave most of the node's file descriptors to others.
	maxWorkers = 1000
	maxExtra   = 256
	alarm      = "webhooks"
)

// run delivers events while this node leads. Each webhook has its own worker while events are due,
// so a slow webhook delays no other.
func (s *Store) run(ctx context.Context, _ uint64) error {
	s.begin()
	defer s.host.Node().Alarm(alarm, "")
	defer s.host.Node().Alarm(lateAlarm, "")
	ctx, end := context.WithCancel(ctx)
	var workers sync.WaitGroup
	defer func() {
		end()
		workers.Wait()
	}()
	for noted := s.delivered.Load(); sleep.About(ctx, looks); {
		if n := s.delivered.Load() - noted; n > 0 {
			if err := s.host.Note("jobs/webhooks", audit.Field{Name: "delivered", Value: strconv.FormatInt(n, 10)}); err != nil {
				return err
			}
			noted += n
		}
		for _, to := range s.claim() {
			workers.Go(func() { s.deliver(ctx, to) })
		}
		s.watch()
	}
	return nil
}

func (s *Store) warn(what string, err error) { s.host.Logger().Warn(what, "cause", fault.Detail(err)) }

// open calls do with a view of the root namespace while the keys are in use. It does nothing while
// the node is sealed. It also checks for a hold, because a delivery must not wait for the job to
// pause.
func (s *Store) open(do func(root *state.View)) {
	done, err := s.host.Use()
	if err != nil {
		return
	}
	defer done()
	if v, err := s.host.View(); err == nil && hold.Of(v) == nil {
		do(v)
	}
}

// begin forgets what this node knows from a former term, and finds which webhooks have lost events.
func (s *Store) begin() {
	lanes := map[state.Key]*lane{}
	s.open(func(root *state.View) {
		for in := range root.Namespaces() {
			for path := range in.Scan(prefix, "") {
				if r, err := state.Read(in.Begin(false), path, new(peerv1.WebhookRecord)); err == nil && (r.Lossy || r.Gone) {
					lanes[in.Key(path)] = &lane{lossy: true}
				}
			}
		}
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lanes = lanes
}

// claim marks the webhooks that have events and no worker as busy, and returns them.
func (s *Store) claim() (found []state.Key) {
	s.open(func(root *state.View) {
		s.mu.Lock()
		defer s.mu.Unlock()
		busy := 0
		for _, l := range s.lanes {
			if l.busy {
				busy++
			}
		}
		for in := range root.Namespaces() {
			for name := range waiting(in) {
				to := in.Key(prefix + name)
				if l := s.laneOf(to); !l.busy && busy+len(found) < maxWorkers {
					l.busy, found = true, append(found, to)
				}
			}
		}
	})
	return found
}

// laneOf needs s.mu.
func (s *Store) laneOf(to state.Key) *lane {
	if s.lanes[to] == nil {
		s.lanes[to] = new(lane)
	}
	return s.lanes[to]
}

// deliver sends rounds of events to a webhook for as long as any are due.
func (s *Store) deliver(ctx context.Context, to state.Key) {
	defer func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.laneOf(to).busy = false
	}()
	for ctx.Err() == nil {
		r := s.plan(to)
		if r == nil {
			s.trim(ctx, to)
			return
		}
		if s.send(ctx, r); ctx.Err() != nil {
			return // the next leader sends the round again
		}
		s.learn(r)
		s.settle(ctx, to, r.accepted)
		if errors.Is(r.err, errGone) {
			s.disable(ctx, r)
		} else if r.err != nil {
			s.trim(ctx, to)
			s.giveUp(ctx, to, r.failed)
		}
	}
}
