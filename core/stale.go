package core

import (
	"context"

	"github.com/conclave-secrets/conclave/engine"
)

// readStale computes a read on the state that this node has. It returns nil unless that is the
// answer, see package stale.
func (c *call) readStale(ctx context.Context) *attempt {
	if c.request.standing { // the events of a watch have no place for an age
		return nil
	}
	s, now, age, err := c.core.node.StaleView()
	if !c.stale.Begin(c.request.MaxStale, age, err) {
		return nil
	}
	a := c.compute(ctx, s, now, false)
	age = c.stale.End(a.err, a.outcome != outcomeDone || a.tx != nil && a.tx.Changed())
	if _, asks := a.err.(*engine.Pending); age == 0 && !asks && c.quotaErr == nil {
		c.recorded.givers = nil
		return nil
	}
	if !c.isPending(a) {
		c.request.Age = age
	}
	return a
}
