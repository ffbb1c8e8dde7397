// Package stall bounds operations that can hang, such as writes to a network file system. The limit
// is on the time without progress, so a large transfer on a slow link still succeeds.
package stall

import (
	"context"
	"errors"
	"io"
	"time"
)

// ErrStalled is the error of an operation that made no progress for too long.
var ErrStalled = errors.New("no progress within the time limit")

type progressKey struct{}

// Run calls do, and returns when do returns, when ctx ends, or when do has not called Progress for
// the time limit. In the last two cases it cancels the context of do and does not wait for it, so
// do must not write to variables that the caller reads.
func Run[T any](ctx context.Context, limit time.Duration, do func(context.Context) (T, error)) (T, error) {
	type result struct {
		value T
		err   error
	}
	progress, done := make(chan struct{}, 1), make(chan result, 1)
	inner, cancel := context.WithCancel(context.WithValue(ctx, progressKey{}, progress))
	defer cancel()
	go func() {
		value, err := do(inner)
		done <- result{value, err}
	}()
	timer := time.NewTimer(limit)
	defer timer.Stop()
	var none T
	for {
		select {
		case r := <-done:
			return r.value, r.err
		case <-progress:
			timer.Reset(limit)
		case <-timer.C:
			return none, ErrStalled
		case <-ctx.Done():
			return none, ctx.Err()
		}
	}
}

// Progress restarts the time limit of the operation that ctx belongs to.
func Progress(ctx context.Context) {
	progress, _ := ctx.Value(progressKey{}).(chan struct{})
	select {
	case progress <- struct{}{}:
	default:
	}
}

// Reader returns a reader that reports each read as Progress.
func Reader(ctx context.Context, r io.ReadCloser) io.ReadCloser { return &reader{r, ctx} }

type reader struct {
	io.ReadCloser
	ctx context.Context
}

func (r *reader) Read(b []byte) (int, error) {
	n, err := r.ReadCloser.Read(b)
	Progress(r.ctx)
	return n, err
}
