package controller

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

// daily is how often a version is confirmed again, because the cluster forgets silent readers.
const daily = 24 * time.Hour

// instance names the resource as a reader. The controller's address would change with its pod, and
// would not tell two resources apart.
func (w *worker) instance() string { return w.Metadata.Namespace + "/" + w.Metadata.Name }

// resume renews the leases in the state that this worker has not requested itself.
func (w *worker) resume(ctx context.Context) error {
	for _, id := range append([]string{w.state.Lease}, w.state.Former...) {
		if _, known := w.leases[id]; known || id == "" {
			continue
		}
		l, err := w.cluster.ResumeLease(ctx, id)
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return fmt.Errorf("failed to look up the lease of the Secret: %w", err)
		}
		w.leases[id] = l
	}
	return nil
}

// release gives up the versions and leases that no pod uses any more.
func (w *worker) release(ctx context.Context) error {
	next := w.state
	rolls := len(w.Spec.Workloads) > 0
	complete := rolls && w.rollout.waiting == ""
	next.Former = nil
	for _, id := range w.state.Former {
		switch l := w.leases[id]; {
		case l == nil: // it had ended before this worker began
		case complete:
			if err := w.revoke(ctx, l); err != nil {
				return err
			}
		case rolls && time.Now().Before(l.Expires()):
			next.Former = append(next.Former, id)
		default: // nothing tells when the pods stop using it, so it expires
			l.Close()
		}
	}
	if complete {
		next.RolledOut = next.Revision
	}
	if moved := next.InUse.Path != next.Current.Path; complete || moved && !rolls {
		if moved {
			if err := w.signOff(ctx, w.state.InUse); err != nil {
				return err
			}
		}
		if err := w.signOffTargets(ctx, next.Targets); err != nil {
			return err
		}
		next.InUse, next.TargetsInUse = next.Current, next.Targets
	}
	former := w.state.Former
	if err := w.save(ctx, next, w.data); err != nil {
		return err
	}
	for _, id := range former {
		if !slices.Contains(next.Former, id) {
			delete(w.leases, id)
		}
	}
	return nil
}

// revoke returns an error only if a retry can succeed.
func (w *worker) revoke(ctx context.Context, l *client.Lease) error {
	err := l.Revoke(ctx)
	if errors.Is(err, client.ErrDenied) {
		w.log.Warn("a lease was left to expire, because the role has no update capability on sys/leases/revoke", "expires", l.Expires())
		return nil
	}
	if err != nil {
		return fmt.Errorf("failed to revoke a lease: %w", err)
	}
	return nil
}

// confirm tells the cluster which version the pods use. Only versioned secrets have a grace period.
func (w *worker) confirm(ctx context.Context) error {
	inUse := w.state.InUse
	if inUse.Number == 0 || inUse == w.confirmed && maps.Equal(w.state.TargetsInUse, w.confirmedTargets) && time.Since(w.confirmedAt) < daily {
		return nil
	}
	_, err := w.cluster.Call(ctx, "write", "sys/readers/"+inUse.Path, object{"version": inUse.Number, "instance": w.instance()})
	if err != nil {
		return fmt.Errorf("failed to confirm version %d of %s: %w", inUse.Number, inUse.Path, err)
	}
	if err := w.confirmTargets(ctx); err != nil {
		return err
	}
	w.confirmed, w.confirmedTargets, w.confirmedAt = inUse, w.state.TargetsInUse, time.Now()
	return nil
}

// signOff returns an error only if a retry can succeed.
func (w *worker) signOff(ctx context.Context, inUse version) error {
	if inUse.Number == 0 {
		return nil
	}
	_, err := w.cluster.Call(ctx, "delete", "sys/readers/"+inUse.Path, object{"instance": w.instance()})
	if err != nil && !errors.Is(err, client.ErrDenied) && !errors.Is(err, client.ErrNotFound) {
		return fmt.Errorf("failed to sign off from %s: %w", inUse.Path, err)
	}
	return nil
}

// leave runs when the worker stops. Unless the resource was deleted, the next worker continues.
func (w *worker) leave(ctx context.Context, deleted bool) error {
	if !deleted {
		// The cluster lists this process's reads under its address until a confirmation.
		w.confirmed = version{}
		return w.confirm(ctx)
	}
	errs := []error{w.signOff(ctx, w.state.InUse), w.signOffTargets(ctx, nil)}
	for _, l := range w.leases {
		if l != nil {
			errs = append(errs, w.revoke(ctx, l))
		}
	}
	return errors.Join(errs...)
}
