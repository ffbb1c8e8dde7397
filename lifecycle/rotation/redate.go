package rotation

import (
	"context"
	"time"

	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// dateCheck calls Engine.Redate for each mount, once in a term and whenever the time went back.
type dateCheck struct {
	*Store
	last time.Time
	// checked has the prefixes of the mounts that need no change.
	checked map[string]bool
}

func (d *dateCheck) run(ctx context.Context, failed map[string]time.Time) {
	now := d.host.Node().Now()
	if now.Before(d.last) {
		clear(d.checked)
	}
	d.last = now
	for _, t := range d.unchecked() {
		if time.Now().Before(failed[t.key()]) {
			continue
		}
		_, err := d.commit(ctx, func(tx *state.Tx, _ *engine.Answers) error {
			v, open := tx.View.In(t.namespace)
			if !open || !d.mounts.Has(v, t.mount.Prefix) {
				return nil
			}
			tx = tx.In(v)
			tx.Guard(mount.TablePath)
			err := t.mount.Engine.Redate(t.mount.Call(tx, d.host.Node().Now()))
			d.checked[t.mount.Prefix] = err == nil && !tx.Changed()
			return err
		})
		if err != nil && ctx.Err() == nil {
			failed[t.key()] = time.Now().Add(restTime)
			d.host.Logger().Warn("cannot renew what is dated in the future", "again_in", restTime.String(), "cause", fault.Detail(err))
		}
	}
}

func (d *dateCheck) unchecked() (found []task) {
	_ = domain.Read(d.host, func(root *state.View) error { // a sealed node has nothing to do
		for in := range root.Namespaces() {
			table, err := d.mounts.Table(in)
			if err != nil {
				continue
			}
			for _, m := range table.ByPath {
				if m.Engine.Redate != nil && !d.checked[m.Prefix] {
					found = append(found, task{namespace: in.Namespace(), mount: m})
				}
			}
		}
		return nil
	})
	return found
}
