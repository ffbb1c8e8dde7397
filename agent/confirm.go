package agent

import (
	"context"
	"errors"
	"maps"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/conclave-secrets/conclave/client"
)

const (
	// daily is how often a program confirms again: the cluster forgets readers that are silent for
	// long.
	daily = 24 * time.Hour
	// signOffLimit is how long an unreachable cluster delays the exit.
	signOffLimit = 5 * time.Second
)

// use is the state of a secret that a program has.
type use struct {
	// version is 0 for a secret without versions, whose value tells its states apart.
	version uint32
	value   string
	// unknown means that the secret was read, but that the program may not have it yet.
	unknown bool
}

// using replaces the secrets that the program uses. What was not confirmed yet is out of date.
func (f *feed) using(uses map[string]use) {
	select {
	case <-f.uses:
	default:
	}
	select {
	case f.uses <- uses:
	default:
	}
}

// confirm tells the cluster which versions the program uses, so that a rotation knows when nobody
// needs the old value. When ctx ends, it signs off.
func (f *feed) confirm(ctx context.Context) {
	// A confirmation that was canceled could take effect after the sign-off, so it may finish.
	calls, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(signOffLimit, cancel) })()

	var uses map[string]use
	listed := map[string]use{} // as the cluster has them
	repeat, retry, poll := time.After(spread(daily)), (<-chan time.Time)(nil), time.NewTicker(identityPoll)
	defer poll.Stop()
	outdate := func() {
		for path := range listed {
			listed[path] = use{unknown: true}
		}
	}
	for replaced := f.cluster.WatchIdentity(); ctx.Err() == nil; {
		select {
		case uses = <-f.uses:
		case <-retry:
		case <-repeat:
			repeat = time.After(spread(daily))
			outdate()
		case <-poll.C:
			if !replaced() {
				continue
			}
			replaced = f.cluster.WatchIdentity() // which is another reader
			outdate()
		case <-ctx.Done():
			continue
		}
		if retry = nil; !f.tell(calls, listed, uses) {
			retry = time.After(spread(again))
		}
	}
	select {
	case uses = <-f.uses:
	default:
	}
	maps.Copy(listed, uses)
	if !f.tell(calls, listed, nil) {
		f.log("failed to sign off from %d secrets; their next rotations wait for the whole grace period", len(listed))
	}
}

// tell changes what the cluster lists to uses, and updates listed. It returns false if a request
// must be repeated.
func (f *feed) tell(ctx context.Context, listed, uses map[string]use) bool {
	var changed []string
	for path, u := range uses {
		before, known := listed[path]
		if !known {
			listed[path] = use{unknown: true}
		}
		if !u.unknown && (!known || before != u) {
			changed = append(changed, path)
		}
	}
	for path := range listed {
		if _, used := uses[path]; !used {
			changed = append(changed, path)
		}
	}
	results := make([]error, len(changed))
	var requests errgroup.Group
	requests.SetLimit(8)
	for i, path := range changed {
		requests.Go(func() error {
			var err error
			if u, used := uses[path]; used {
				_, err = f.cluster.Call(ctx, "write", "sys/readers/"+path, map[string]uint32{"version": u.version})
			} else {
				_, err = f.cluster.Call(ctx, "delete", "sys/readers/"+path, nil)
			}
			if !isFinal(err) {
				results[i] = err
			}
			return results[i]
		})
	}
	err := requests.Wait()
	for i, path := range changed {
		switch u, used := uses[path]; {
		case results[i] != nil:
			listed[path] = use{unknown: true}
		case used:
			listed[path] = u
		default:
			delete(listed, path)
		}
	}
	return err == nil
}

// isFinal reports whether repeating a request is pointless. The cluster keeps no readers of some
// paths, such as its own settings.
func isFinal(err error) bool {
	for _, final := range []client.Reason{client.ErrDenied, client.ErrNotFound, client.ErrInvalid, client.ErrUnimplemented} {
		if errors.Is(err, final) {
			return true
		}
	}
	return err == nil
}
