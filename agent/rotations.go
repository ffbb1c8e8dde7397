package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/child"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Worker changes the database passwords of one app when the cluster says so. The CLI provides it,
// so that this package links no database drivers.
type Worker interface {
	// Serve takes rotation steps until ctx ends, and abandons none.
	Serve(ctx context.Context) error
	// Resume completes a change that a database may already have, and reports whether there was
	// one.
	Resume(ctx context.Context) (bool, error)
}

// OverlapWorker is a Worker that can rotate a password without invalidating the old one.
type OverlapWorker interface {
	// TakeOverlapping takes the steps of such rotations that are due, and reports whether there was
	// one. It runs before a program that takes no changes starts.
	TakeOverlapping(ctx context.Context) (bool, error)
}

// resumeLimit outlasts the claim of a crashed worker.
const resumeLimit = 150 * time.Second

var workerRetries = backoff.Pauses{First: time.Minute, Max: time.Hour}

// isWorkerFailure ignores a denial, because people and other apps also read scheduled secrets.
func isWorkerFailure(err error) bool { return err != nil && !errors.Is(err, client.ErrDenied) }

func (r *report) custom(key string) string {
	if r == nil || r.content.secret == nil {
		return ""
	}
	return r.content.secret.Metadata.Custom[key]
}

// replacesDead reports whether the issuer already rejects the previous version.
func (r *report) replacesDead() bool {
	return r.custom(exposure.DeadVersion) == fmt.Sprint(r.content.version-1)
}

// scheduled returns the subscriptions whose secrets name a worker, by its app.
func (set *subscriptions) scheduled() map[string][]*subscription {
	if set.newWorker == nil || set.keeper.isOffline() {
		return nil
	}
	apps := map[string][]*subscription{}
	for _, s := range set.all {
		if app := s.latest.custom(exposure.Worker); app != "" {
			apps[app] = append(apps[app], s)
		}
	}
	return apps
}

// serveRotations runs a worker for each app that a secret names.
func (set *subscriptions) serveRotations() {
	set.returnPasswords()
	apps := set.scheduled()
	for app, stop := range set.rotating {
		if apps[app] == nil {
			stop()
			delete(set.rotating, app)
		}
	}
	for app := range apps {
		if set.rotating[app] != nil || set.frozen != "" { // a frozen program would lock itself out
			continue
		}
		ctx, stop := context.WithCancel(set.ctx)
		set.rotating[app] = stop
		set.keepWorking(ctx, func() error { return set.newWorker(app).Serve(ctx) })
	}
}

// keepWorking repeats a worker's job in the background until ctx ends.
func (set *subscriptions) keepWorking(ctx context.Context, job func() error) {
	set.workers.Go(func() {
		for failures := 1; ctx.Err() == nil; failures++ {
			if err := job(); isWorkerFailure(err) {
				set.log("%v", err)
			}
			sleep.For(ctx, workerRetries.Jittered(failures))
		}
	})
}

// resumeRotations keeps the program from starting with a password that an interrupted rotation has
// replaced. If that fails, the program starts anyway.
func (a *agent) resumeRotations() error {
	if len(a.set.scheduled()) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(a.set.ctx, resumeLimit)
	defer cancel()
	done := make(chan struct{})
	go func() { // it has the subscriptions to itself until done
		defer close(done)
		for app, secrets := range a.set.scheduled() {
			if err := a.set.resume(ctx, app, secrets); isWorkerFailure(err) {
				a.Log("%v", err)
			}
		}
	}()
	for {
		select {
		case <-done:
			return a.awaitValues()
		case s := <-a.signals:
			if child.Ends(s) {
				cancel()
				<-done
				return errors.New("interrupted while waiting for a rotation")
			}
		}
	}
}

func (set *subscriptions) resume(ctx context.Context, app string, secrets []*subscription) error {
	worker := set.newWorker(app)
	changed, failure := worker.Resume(ctx)
	if overlapping, ok := worker.(OverlapWorker); ok && set.frozen != "" && failure == nil {
		var took bool
		took, failure = overlapping.TakeOverlapping(ctx)
		changed = changed || took
	}
	if !changed {
		return failure
	}
	for _, s := range secrets {
		mount, name, _ := strings.Cut(s.latest.content.at, "/data/")
		stored, err := set.cluster.KV(mount).Get(ctx, name)
		for err == nil && s.err == nil && s.received().content.version < stored.Version {
			select {
			case reports := <-set.reports:
				set.take(reports...)
			case <-ctx.Done():
				err = ctx.Err()
			}
		}
		failure = cmp.Or(failure, err)
	}
	return failure
}
