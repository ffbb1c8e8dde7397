package backup

import (
	"context"
	"sync/atomic"
)

// turns runs one attempt at a time. Callers that wait together share the next attempt.
type turns struct {
	turn  chan struct{}
	begun atomic.Uint64
	// The number and the result of the last attempt that was not canceled. The turn guards them.
	ended  uint64
	result error
}

// share returns the result of an attempt that began after the call, and makes one if necessary. An
// attempt that was already running is of no use: it may have read the state too early.
func (t *turns) share(ctx context.Context, attempt func() error) error {
	before := t.begun.Load()
	select {
	case t.turn <- struct{}{}:
		defer func() { <-t.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if t.ended > before {
		return t.result
	}
	number := t.begun.Add(1)
	err := attempt()
	if err == nil || ctx.Err() == nil {
		t.ended, t.result = number, err
	}
	return err
}

// hold takes the turn if it is free. No attempt runs until release is called.
func (t *turns) hold() (release func(), held bool) {
	select {
	case t.turn <- struct{}{}:
		return func() { <-t.turn }, true
	default:
		return func() {}, false
	}
}
