package webhook

import (
	"context"
	"iter"
	"strconv"
	"strings"
	"sync"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// looks is the pause between two looks for events.
	looks = 500 * time.Millisecond
	// atOnce bounds the requests that are under way. It leaves most of the files that a node may
	// open to others.
	atOnce = 1000
	alarm  = "webhooks"
)

// run delivers events while this node leads. Each webhook has a worker while something is due, so
// that one that is slow holds up no other.
func (s *Store) run(ctx context.Context, _ uint64) error {
	s.begin()
	defer s.host.Node().Alarm(alarm, "")
	ctx, end := context.WithCancel(ctx)
	var workers sync.WaitGroup
	defer func() {
		end()
		workers.Wait()
	}()
	for sleep.About(ctx, looks) {
		if n := s.delivered.Swap(0); n > 0 {
			if err := s.host.Note("jobs/webhooks", audit.Field{Name: "delivered", Value: strconv.FormatInt(n, 10)}); err != nil {
				return err
			}
		}
		for _, at := range s.crowded() {
			s.drop(ctx, at)
		}
		for _, at := range s.idle() {
			if d := s.next(at); d != nil {
				workers.Go(func() { s.deliver(ctx, d) })
			}
		}
		s.watch()
	}
	return nil
}

func (s *Store) warn(what string, err error) { s.host.Logger().Warn(what, "cause", fault.Detail(err)) }

// open calls do with a view of the root namespace while the keys are in use. It does nothing while
// the node is sealed, or the cluster is held.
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
				if r, err := state.Read(in.Begin(false), path, new(peerv1.WebhookRecord)); err == nil && r.Lossy {
					lanes[in.Key(path)] = &lane{lossy: true}
				}
			}
		}
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lanes = lanes
}

// idle returns the webhooks that have events and no worker, as many as may get one.
func (s *Store) idle() (found []state.Key) {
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
				at := in.Key(prefix + name)
				if l := s.lanes[at]; (l == nil || !l.busy) && busy+len(found) < atOnce {
					found = append(found, at)
				}
			}
		}
	})
	return found
}

// delivery is an event on its way.
type delivery struct {
	to      state.Key // the record of the webhook
	at      string    // that of the event
	request *request
}

// next returns what is to be sent to a webhook now, and counts the webhook as busy until there is
// nothing.
func (s *Store) next(to state.Key) (d *delivery) {
	s.open(func(root *state.View) {
		in, open := root.In(to.Namespace)
		if !open {
			return
		}
		name := strings.TrimPrefix(to.Path, prefix)
		r, err := read(in.Begin(false), name)
		if err != nil {
			return
		}
		at := s.choose(to, eventsIn(in, to, r))
		if at == "" {
			return
		}
		e, err := state.Read(in.Begin(false), at, new(peerv1.WebhookEvent))
		if err != nil {
			s.warn("cannot read a webhook event", err)
			return
		}
		d = &delivery{to, at, s.prepare(name, r, e.Id, e.Body)}
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if l := s.lanes[to]; l != nil {
		l.busy = d != nil
	}
	return d
}

// eventsIn yields the records of the events for a webhook, the oldest first.
func eventsIn(in *state.View, to state.Key, r *peerv1.WebhookRecord) iter.Seq[string] {
	return func(yield func(string) bool) {
		for at := range in.Scan(eventsOf(to.Path, r), "") {
			if !yield(at) {
				return
			}
		}
	}
}

func (s *Store) choose(to state.Key, events iter.Seq[string]) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.laneOf(to).next(events, time.Now())
}

func (s *Store) laneOf(to state.Key) *lane {
	if s.lanes[to] == nil {
		s.lanes[to] = new(lane)
	}
	return s.lanes[to]
}

// deliver sends one event after the other to a webhook, as long as something is due. Nothing is
// held while the webhook works.
func (s *Store) deliver(ctx context.Context, d *delivery) {
	for to := d.to; d != nil && ctx.Err() == nil; d = s.next(to) {
		_, err := d.request.send(ctx)
		if ctx.Err() != nil && err != nil {
			return // the next leader sends it again
		}
		s.learn(d, err)
		if err == nil {
			s.settle(ctx, d)
		} else {
			s.giveUp(ctx, d)
		}
	}
}

// learn notes how an attempt has ended.
func (s *Store) learn(d *delivery, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.lanes[d.to]
	if err == nil {
		l.succeed(d.at)
		return
	}
	l.fail(d.at, fault.From(err).Msg, time.Now())
	s.host.Logger().Warn("a webhook did not accept an event", "again_in", time.Until(l.rests[d.at].Until).Round(time.Millisecond).String(), "cause", fault.Detail(err))
}
