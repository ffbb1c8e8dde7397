package client

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// idlePoll is how often a subscription checks, without a request, for a new identity or primary.
const idlePoll = 10 * time.Second

// streamEvent is a complete response, or the end of a stream.
type streamEvent struct {
	updates []*conclavev1.SecretUpdate
	rollout *conclavev1.RolloutNotice
	err     error
}

// connection is the state of a subscription's attempts to have a stream.
type connection struct {
	stop   context.CancelFunc
	events chan streamEvent
	// served is set once the current stream has responded.
	served bool
	// started is set once any stream was served.
	started bool
	// failures counts the attempts since failingSince, and rejections those that a node has denied.
	failures, rejections int
	failingSince         time.Time
	identityReplaced     func() bool
}

func (s *Subscription) run(ctx context.Context) {
	c := &connection{stop: func() {}}
	poll := time.NewTicker(idlePoll)
	defer poll.Stop()
	for {
		var out chan<- []Update
		if len(s.unsent) > 0 && (c.served || c.failures > 0) { // new targets may be on their way
			out = s.updates
		}
		select {
		case <-ctx.Done():
			return
		case out <- s.unsent:
			s.unsent = nil
		case <-s.changed:
			if s.adopt() {
				s.connect(ctx, c, func(context.Context) {})
			}
		case <-poll.C:
			if !c.served {
				break
			}
			if c.rejections = 0; c.identityReplaced() { // the new identity may have other permissions
				s.connect(ctx, c, func(context.Context) {})
			}
		case e := <-c.events:
			if e.err != nil {
				s.connect(ctx, c, s.afterFailure(c, e.err))
				break
			}
			c.started, c.served, c.failures = true, true, 0
			s.takeNotice(e.rollout)
			s.apply(e.updates)
		}
	}
}

// connect replaces the stream with one that opens after wait returns.
func (s *Subscription) connect(ctx context.Context, c *connection, wait func(context.Context)) {
	c.stop()
	if c.events, c.served = nil, false; len(s.wanted) == 0 {
		return
	}
	request, events := new(conclavev1.SubscribeRequest), make(chan streamEvent)
	for key, k := range s.known {
		secret := &conclavev1.SubscribedSecret{Path: key.path, ApiPath: key.apiPath, Tag: k.tag, TargetOnly: true}
		if w := s.wanted[key]; w != nil {
			secret.Only, secret.Except, secret.Targets, secret.TargetOnly = w.Only, w.Except, k.targets, false
		}
		request.Secrets = append(request.Secrets, secret)
	}
	if c.started && c.failures > 0 {
		ctx = context.WithValue(ctx, backgroundKey{}, true)
	}
	ctx, c.stop = context.WithCancel(ctx)
	c.events, c.identityReplaced = events, s.client.WatchIdentity()
	s.workers.Go(func() {
		send := func(e streamEvent) {
			select {
			case events <- e:
			case <-ctx.Done():
			}
		}
		if wait(ctx); ctx.Err() == nil {
			send(streamEvent{err: s.receive(ctx, request, send)})
		}
	})
}

func (s *Subscription) receive(ctx context.Context, request *conclavev1.SubscribeRequest, send func(streamEvent)) error {
	stream, err := conclavev1.NewSubscriptionsClient(s.client.nodes).Subscribe(ctx, request)
	if err != nil {
		return err
	}
	var updates []*conclavev1.SecretUpdate
	for {
		response, err := stream.Recv()
		if err != nil {
			return err
		}
		if updates = append(updates, response.Updates...); !response.More {
			send(streamEvent{updates: updates, rollout: response.Rollout})
			updates = nil
		}
	}
}

// afterFailure reports the end of a stream if the program should know, and returns the pause before
// the next one.
func (s *Subscription) afterFailure(c *connection, err error) (wait func(context.Context)) {
	nodes, e, failures := s.client.nodes, FromError(err), c.failures
	if c.failures++; failures == 0 {
		c.failingSince = time.Now()
	}
	if e == nil {
		e = &Error{Reason: ErrInternal, Message: err.Error(), cause: err}
	}
	soon := func(ctx context.Context) { nodes.pause(ctx, failures, e) }
	switch {
	case errors.Is(err, io.EOF): // every secret was reported as denied
	case e.passing():
		if time.Since(c.failingSince) > nodes.config.timeout() {
			s.failAll(e)
		}
		if !c.started {
			return soon
		}
		// The program has its values, and its whole fleet reconnects with it. Slow failures mean
		// overload, so the pause grows with the elapsed time instead of the attempts.
		earliest := time.Now().Add(rand.N(min(quickPause+2*time.Since(c.failingSince), maxPause)))
		return func(ctx context.Context) {
			soon(ctx)
			sleep.For(ctx, time.Until(earliest))
		}
	case e.Reason == ErrExhausted && failures < 3: // another node may have room
		return soon
	case e.Reason == ErrUnauthenticated && (c.served || e.renewed) && failures < maxRenewals: // there may be a new identity
		return soon
	default:
		s.failAll(e)
	}
	c.rejections++
	rejections, replaced := c.rejections, c.identityReplaced
	return func(ctx context.Context) { awaitAccess(ctx, rejections, replaced) }
}

// awaitAccess pauses after a rejection, but only until the client has another identity.
func awaitAccess(ctx context.Context, rejections int, replaced func() bool) {
	longest := backoff.Pauses{First: time.Second, Max: time.Minute}.After(rejections)
	ctx, cancel := context.WithTimeout(ctx, longest/2+rand.N(longest/2))
	defer cancel()
	for !replaced() {
		if !sleep.For(ctx, time.Second) {
			return
		}
	}
}
