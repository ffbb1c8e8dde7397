package core

import (
	"context"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/stack"
)

// This file decides in which queue of core/streams a stream or a confirmation waits. It uses the
// node's state as it is, and grants nothing: both are authorized after their wait.

// throttle returns the function with which a woken stream waits for a slot. IsDenied reports
// whether the authenticated caller has lost all that the stream delivers.
func (c *call) throttle(isDenied func(*call, *attempt) bool) func(context.Context) (func(), error) {
	return func(ctx context.Context) (func(), error) {
		probe := &call{core: c.core, request: c.request.standingRead(c.request.Ops[0]), answers: c.answers}
		var checked state.Dependencies
		return c.core.streams.Throttle(ctx, func() bool {
			if probe.core.feed.IsCurrent(&checked, probe.core.node.Now()) {
				return false
			}
			checked = state.Dependencies{}
			return probe.isRevoked(ctx, &checked, isDenied)
		})
	}
}

func (c *call) isRevoked(ctx context.Context, d *state.Dependencies, isDenied func(*call, *attempt) bool) (revoked bool) {
	// The stream's own evaluation reports panics and errors.
	defer func() { _ = recover() }()
	stack.Grow()
	_ = c.core.onLocal(func(root *state.View, now time.Time) error {
		root = d.Track(root, now)
		in, err := state.Within(root, c.request.Namespace)
		if err != nil {
			revoked = true
			return nil
		}
		a := &attempt{call: c, tx: in.View().Begin(false), now: now}
		if c.identity, a.from, err = c.authenticate(ctx, in, a.now); err != nil {
			revoked = !c.notePending(err)
			return nil
		}
		c.dependOnExpiry(root)
		revoked = c.namespaceErr != nil || isDenied(c, a)
		return nil
	})
	return revoked
}

// queueConfirmation makes a program's confirmation wait for the deliveries to other programs.
// Unauthenticated requests take no place in the queue, and sign-offs have no time to wait.
func (c *Core) queueConfirmation(ctx context.Context, r *Request) (release func()) {
	isConfirmation := len(r.Ops) == 1 && r.Ops[0].Verb == engine.Write && strings.HasPrefix(r.Ops[0].Path, "sys/instances/")
	if !isConfirmation || r.queued || c.localCaller(r) == nil {
		return func() {}
	}
	r.queued = true
	release, err := c.streams.ThrottleConfirmation(ctx)
	if err != nil { // the request fails for the same reason, with an audit record
		return func() {}
	}
	return release
}
