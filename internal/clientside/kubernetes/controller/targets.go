package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"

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

// confirmTargets is confirm for the targets of references. Pods can still use a target whose grant
// was removed with its reference.
func (w *worker) confirmTargets(ctx context.Context) error {
	for path, number := range w.state.TargetsInUse {
		_, err := w.cluster.Call(ctx, "write", "sys/readers/"+path, object{"version": number, "instance": w.instance()})
		if err != nil && !errors.Is(err, client.ErrDenied) && !errors.Is(err, client.ErrNotFound) {
			return fmt.Errorf("failed to confirm version %d of %s: %w", number, path, err)
		}
	}
	return nil
}

// signOffTargets signs off from the targets that are not kept.
func (w *worker) signOffTargets(ctx context.Context, kept map[string]uint32) (err error) {
	for path, number := range w.state.TargetsInUse {
		if kept[path] == 0 {
			err = errors.Join(err, w.signOff(ctx, version{path, number}))
		}
	}
	return err
}
