package streams

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	maxWorkers = 32
	// maxHold frees the slot of a stream that waits for a disk or a quorum. It must exceed the time
	// of a pass on an overloaded node, or the limit would end when it is needed.
	maxHold      = 2 * time.Second
	maxStartWait = 10 * time.Second
	// recheckEvery is how soon a queued stream notices its revocation. G3 allows one second.
	recheckEvery = 500 * time.Millisecond
)

var (
	errBusy    = fault.New(fault.Unavailable, "too many programs are connecting to this node; try again in a moment")
	errRevoked = errors.New("the stream is revoked")
)

// interruption ends the wait of all queued streams.
type interruption struct {
	done chan struct{}
	err  error
}

func (r *Registry) interruptQueued(err error) {
	if i := r.interruption.Swap(&interruption{done: make(chan struct{})}); i != nil {
		i.err = err
		close(i.done)
	}
}

// Throttle waits until a woken stream may work. One write can wake thousands, and Raft's heartbeats
// would wait behind all of them in the scheduler.
//
// A revoked stream only has to close, so it does not wait for the deliveries of others. Throttle
// calls isRevoked on another goroutine, and the last call can outlast it.
func (r *Registry) Throttle(ctx context.Context, isRevoked func() bool) (release func(), err error) {
	select {
	case r.workers <- struct{}{}:
		return hold(r.workers), nil
	default:
	}
	queued, leave := context.WithCancelCause(ctx)
	defer leave(nil)
	var check func()
	check = func() {
		switch {
		case queued.Err() != nil:
		case isRevoked():
			leave(errRevoked)
		default:
			time.AfterFunc(recheckEvery, check)
		}
	}
	go check()
	if release, err = r.await(queued, r.workers); err == errRevoked {
		return r.await(ctx, r.closers)
	}
	return release, err
}

// ThrottleConfirmation waits until the streams that are queued now have started to work, and then
// for a slot of its own. Each confirmation is a Raft write, which would delay their deliveries.
func (r *Registry) ThrottleConfirmation(ctx context.Context) (release func(), err error) {
	if err := r.take(ctx, r.workers); err != nil {
		return nil, err
	}
	<-r.workers
	return r.await(ctx, r.confirmers)
}

// ThrottleStart is Throttle for a new subscription. These have their own queue, so that they cannot
// delay a revocation.
func (r *Registry) ThrottleStart(ctx context.Context) (release func(), err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, maxStartWait, errBusy)
	defer cancel()
	return r.await(ctx, r.starters)
}

func (r *Registry) await(ctx context.Context, slots chan struct{}) (release func(), err error) {
	if err := r.take(ctx, slots); err != nil {
		return nil, err
	}
	return hold(slots), nil
}

func (r *Registry) take(ctx context.Context, slots chan struct{}) error {
	i := r.interruption.Load()
	select {
	case slots <- struct{}{}:
		return nil
	case <-i.done:
		return i.err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// hold frees a taken slot after maxHold, unless release comes first.
func hold(slots chan struct{}) (release func()) {
	free := sync.OnceFunc(func() { <-slots })
	timer := time.AfterFunc(maxHold, free)
	return func() {
		timer.Stop()
		free()
	}
}
