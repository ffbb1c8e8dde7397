package controller

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

// oldest returns the paths of both maps, each with its lower version.
func oldest(a, b map[string]uint32) map[string]uint32 {
	all := map[string]uint32{}
	maps.Copy(all, a)
	for path, number := range b {
		all[path] = min(number, cmp.Or(a[path], number))
	}
	return all
}

// daily is how often versions are confirmed again, because the cluster forgets silent instances.
const daily = 24 * time.Hour

// uses returns the secrets that the pods use. Only versioned secrets have a grace period, so the
// others are listed but never confirmed.
func (w *worker) uses() map[string]client.Use {
	uses := map[string]client.Use{}
	for _, path := range w.staticTargets {
		uses[path] = client.Use{Pending: true}
	}
	if current := w.state.Current.Path; current != "" && w.state.Lease == "" {
		uses[current] = client.Use{Pending: true}
	}
	for path, number := range w.state.TargetsInUse {
		uses[path] = client.Use{Version: number}
	}
	if inUse := w.state.InUse; inUse.Number > 0 {
		uses[inUse.Path] = client.Use{Version: inUse.Number}
	}
	return uses
}

// confirm tells the cluster which versions the pods use, and signs off from all other secrets.
func (w *worker) confirm(ctx context.Context) error {
	uses := w.uses()
	if maps.Equal(uses, w.confirmed) && (len(uses) == 0 || time.Since(w.confirmedAt) < daily) {
		return nil
	}
	if err := w.instance.Confirm(ctx, uses); err != nil {
		return fmt.Errorf("failed to confirm the versions of %s: %w", w.Spec.Path, err)
	}
	w.confirmed, w.confirmedAt = uses, time.Now()
	return nil
}
