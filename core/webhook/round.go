package webhook

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// A round sends up to roundSize events and starts no request after roundTime. One transaction
	// then removes the accepted events, so a new leader repeats at most one round.
	roundSize = 256
	roundTime = time.Second
	// Up to backlog pending events are sent one at a time, in chronological order. Above it, a
	// healthy webhook gets up to parallel requests at a time.
	backlog  = 100
	parallel = 16
)

// delivery is the events of one request.
type delivery struct {
	paths  []string
	events []*peerv1.WebhookEvent
}

// round is a batch of events for one webhook.
type round struct {
	to state.Key
	id string // of the webhook

	mu sync.Mutex
	// chains can be sent concurrently, each in its order.
	chains   [][]*delivery
	accepted []string
	// failed is the first event that failed. The requests that fail with it count as one failure.
	failed string
	url    string
	err    error
}

// paused reports whether a webhook must not get requests.
func paused(r *peerv1.WebhookRecord) bool { return r.Gone || len(r.SuspendedBy) > 0 }

// within calls do with the namespace and record of a webhook, unless either is unavailable.
func (s *Store) within(to state.Key, do func(in *state.View, r *peerv1.WebhookRecord)) {
	s.open(func(root *state.View) {
		if in, open := root.In(to.Namespace); open {
			if r, err := read(in.Begin(false), nameOf(to)); err == nil {
				do(in, r)
			}
		}
	})
}

func nameOf(to state.Key) string { return strings.TrimPrefix(to.Path, prefix) }

// plan returns the events that are due for a webhook, or nil.
func (s *Store) plan(to state.Key) (planned *round) {
	s.within(to, func(in *state.View, r *peerv1.WebhookRecord) {
		if paused(r) {
			return
		}
		pending, behind := eventsIn(in, to, r), in.Count(eventsOf(to.Path, r)) > backlog
		if !behind {
			pending = slices.Values(slices.SortedFunc(pending, func(a, b string) int { return strings.Compare(timeOf(a), timeOf(b)) }))
		}
		s.mu.Lock()
		paths := s.laneOf(to).next(pending, time.Now())
		s.mu.Unlock()
		var all []*delivery
		for _, at := range paths {
			e, err := state.Read(in.Begin(false), at, new(peerv1.WebhookEvent))
			if err != nil {
				s.warn("cannot read a webhook event", err)
				continue
			}
			all = append(all, &delivery{[]string{at}, []*peerv1.WebhookEvent{e}})
		}
		switch {
		case len(all) == 0:
		case r.Webhook.Format == formatSlack:
			planned = &round{to: to, id: r.Id, chains: [][]*delivery{combine(all)}}
		case behind:
			planned = &round{to: to, id: r.Id, chains: bySubject(all)}
		default:
			planned = &round{to: to, id: r.Id, chains: [][]*delivery{all}}
		}
	})
	return planned
}

func bySubject(all []*delivery) (chains [][]*delivery) {
	index := map[string]int{}
	for _, d := range all {
		i, ok := index[d.events[0].Subject]
		if !ok {
			i, chains = len(chains), append(chains, nil)
			index[d.events[0].Subject] = i
		}
		chains[i] = append(chains[i], d)
	}
	return chains
}

// send runs a round until its events are sent, one fails, or its time is up. No keys are in use
// during a request.
func (s *Store) send(ctx context.Context, r *round) {
	deadline := time.Now().Add(roundTime)
	work := func() {
		for chain := r.take(); chain != nil; chain = r.take() {
			for _, d := range chain {
				if !s.attempt(ctx, r, d) || time.Now().After(deadline) {
					return
				}
			}
		}
	}
	var workers sync.WaitGroup
	defer workers.Wait()
	for range min(len(r.chains), parallel) - 1 {
		select {
		case s.extra <- struct{}{}:
			workers.Go(func() {
				defer func() { <-s.extra }()
				work()
			})
		default:
		}
	}
	work()
}

func (r *round) take() (chain []*delivery) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.chains) > 0 {
		chain, r.chains = r.chains[0], r.chains[1:]
	}
	return chain
}

// attempt sends one request, and reports whether the round continues. It reads the webhook again,
// so that a suspension or a new URL applies to the next request.
func (s *Store) attempt(ctx context.Context, r *round, d *delivery) bool {
	var q *request
	s.within(r.to, func(_ *state.View, w *peerv1.WebhookRecord) {
		if w.Id == r.id && !paused(w) {
			q = s.prepareEvents(nameOf(r.to), w, d.events)
		}
	})
	if q == nil {
		return false
	}
	_, err := q.notify(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case err == nil:
		r.accepted = append(r.accepted, d.paths...)
	case r.err == nil:
		r.failed, r.url, r.err = d.paths[0], q.url, err
	}
	return r.err == nil
}

// learn updates the lane after a round.
func (s *Store) learn(r *round) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.laneOf(r.to)
	for _, at := range r.accepted {
		l.succeed(at)
	}
	if r.err == nil {
		return
	}
	l.fail(r.failed, fault.From(r.err).Msg, time.Now())
	l.paused = time.Now().Add(fault.From(r.err).After)
	s.host.Logger().Warn("a webhook did not accept an event", "again_in", time.Until(l.due()).Round(time.Millisecond).String(), "cause", fault.Detail(r.err))
}
