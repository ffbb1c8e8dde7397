package hold

import (
	"context"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// pollInterval is how long a job can take to notice that a hold has begun or ended. Its commits are
// rejected from the start, and it checks Of itself before it changes an external system.
const pollInterval = 500 * time.Millisecond

// pauseKey is the context key of the function that pauses a job.
type pauseKey struct{}

// Pausing returns a job that runs only while the cluster is not on hold. For the job, a hold is
// like the end of a term: its context is canceled, and it starts again after the confirmation.
func Pausing(host domain.Host, job cluster.Job) cluster.Job {
	run := job.Run
	job.Run = func(ctx context.Context, term uint64) error {
		for awaitRelease(ctx, host) {
			paused, err := runUntilHeld(ctx, host, func(ctx context.Context) error { return run(ctx, term) })
			if !paused {
				return err
			}
		}
		return nil
	}
	return job
}

// awaitRelease waits until the cluster is known not to be on hold. It returns false if ctx ends.
func awaitRelease(ctx context.Context, host domain.Host) bool {
	for ctx.Err() == nil {
		if root, err := host.View(); err == nil && !held(root) {
			return true
		}
		sleep.About(ctx, pollInterval)
	}
	return false
}

func runUntilHeld(ctx context.Context, host domain.Host, run func(context.Context) error) (paused bool, err error) {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	pause := func() { cancel(ErrHeld) }
	watcher.Go(func() {
		for sleep.About(ctx, pollInterval) {
			if root, err := host.View(); err == nil && held(root) {
				pause()
			}
		}
	})
	err = run(context.WithValue(ctx, pauseKey{}, pause))
	return context.Cause(ctx) == ErrHeld, err
}

// AdmitCommit keeps a job of Pausing from committing during a hold, and pauses it. Any other
// transaction passes.
func AdmitCommit(ctx context.Context, tx *state.Tx) error {
	pause, isPausing := ctx.Value(pauseKey{}).(func())
	if !isPausing {
		return nil
	}
	root := tx.In(tx.Root())
	if held(root.View) {
		pause()
		return ErrHeld
	}
	// A hold can begin before the commit.
	root.Guard(path)
	root.Open(state.OpenHeld)
	return nil
}
