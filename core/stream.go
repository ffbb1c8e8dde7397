package core

import (
	"cmp"
	"context"
	"time"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/stack"
)

// This file has what watches and subscriptions share. See docs/internals/design/streams.md.

var errLimitedUses = fault.New(fault.Denied, "a watch requires a token without a use limit")

// onNewest calls f with a state that has every acknowledged write, while it holds the keys.
func (c *Core) onNewest(ctx context.Context, f func(root *state.View, now time.Time) error) error {
	_, done, err := c.use()
	if err != nil {
		return err
	}
	defer done()
	s, now, err := c.node.View(ctx)
	if err != nil {
		return err
	}
	root, err := c.servable(s)
	if err != nil {
		return err
	}
	if err := root.Passive(); err != nil {
		return err
	}
	return f(root, now)
}

// onLocal is onNewest with the node's state as it is. Nothing may be granted on it.
func (c *Core) onLocal(f func(root *state.View, now time.Time) error) error {
	_, done, err := c.use()
	if err != nil {
		return err
	}
	defer done()
	root, err := c.servable(c.cfg.FSM.State())
	if err != nil {
		return err
	}
	return f(root, c.node.Now())
}

func (c *Core) streamBarrier(ctx context.Context) (now time.Time, err error) {
	err = c.onNewest(ctx, func(_ *state.View, t time.Time) error {
		now = t
		return nil
	})
	return now, err
}

// evaluate authenticates the caller of a stream on the newest state, and calls authorize. It adds
// what both depend on to d.
func (c *call) evaluate(ctx context.Context, slot *streamSlot, d *state.Dependencies, authorize func(*attempt, *state.Chain) error) error {
	c.core.streams.Evaluated()
	c.answers, c.waited = engine.Answers{}, 0 // those of the last evaluation may be outdated
	for {
		err := c.core.onNewest(ctx, func(root *state.View, now time.Time) error {
			root = d.Track(root, now)
			in, err := state.Within(root, c.request.Namespace)
			if err != nil {
				return err
			}
			a := &attempt{call: c, tx: in.View().Begin(false), now: now}
			if c.identity, a.from, err = c.authenticate(ctx, in, now); fault.Is(err, fault.Unauthenticated) || c.namespaceErr != nil {
				return cmp.Or(c.charge(a, in), err, c.namespaceErr)
			} else if err != nil {
				return err
			}
			c.recorded.from = a.from
			c.dependOnExpiry(root)
			return authorize(a, in)
		})
		if !c.notePending(err) {
			return err
		}
		slot.free() // an identity provider can hang
		if err := c.resolvePending(ctx); err != nil {
			return err
		}
	}
}

func (c *call) dependOnExpiry(tracked *state.View) {
	if c.identity.DependOnExpiry(tracked); c.request.Certificate != nil {
		tracked.DependOnTime(c.request.Certificate.NotAfter)
	}
}

// standingRead returns a request of a stream's caller that is not charged again.
func (r *Request) standingRead(ops ...Op) *Request {
	read := *r
	read.ID, read.Ops, read.standing = state.NewID(), ops, true
	return &read
}

// streamSlot is a stream's place among those that work. A stream frees it before it sends, or slow
// clients would delay the changes and revocations of all others.
type streamSlot struct{ release func() }

func (s *streamSlot) free() {
	if s.release != nil {
		s.release()
		s.release = nil
	}
}

func (s *streamSlot) run(ctx context.Context, acquire func(context.Context) (func(), error), work func(context.Context) error) (err error) {
	if s.release, err = acquire(ctx); err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	defer s.free()
	return onOwnStack(func() error { return work(ctx) })
}

// onOwnStack runs f in another goroutine and waits for it. A request needs a large stack, which
// thousands of idle streams would otherwise keep.
func onOwnStack(f func() error) error {
	done := make(chan error, 1)
	go func() {
		defer func() {
			if p := recover(); p != nil {
				done <- fault.Caught(p)
			}
		}()
		stack.Grow()
		done <- f()
	}()
	return <-done
}
