package snapshot

import (
	"context"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// reapply has a restored mount repeat a restriction that was made after the snapshot.
func (b *restoration) reapply(ctx context.Context, c *conclavev1.SnapshotChange) (note string, err error) {
	v, err := b.at(c.Namespace)
	if fault.Is(err, fault.NotFound) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	m, rest := b.Mounts.Of(v, c.Path)
	if m == nil || m.Engine.Reapply == nil {
		return c.Path + " restricted something after the snapshot (" + c.Restriction + "), but no such mount is restored: check whether the mount was moved", nil
	}
	for answers := new(engine.Answers); ; {
		err = b.changeExempt(ctx, func(tx *state.Tx) (err error) {
			in, open := tx.View.In(v.Namespace())
			if !open {
				return errClosed
			}
			call := &engine.Call{Path: c.Restriction, Now: b.Host.Node().Now(), Options: m.Options, Tx: tx.In(in).Below(m.Prefix), Answers: answers, Caller: b.request.By}
			note, err = m.Engine.Reapply(ctx, call)
			return err
		})
		pending, asks := err.(*engine.Pending)
		if !asks {
			break
		}
		pending.Do(ctx)
	}
	if note == "" || err != nil {
		return "", err
	}
	return strings.TrimSuffix(c.Path, rest) + note, nil
}

// restrictRemounted repeats the restrictions of the deleted mounts that were restored into their
// own cluster. All other mounts have kept theirs.
func (m *merger) restrictRemounted(ctx context.Context) error {
	for _, t := range m.remounted {
		if t.engine.Reapply == nil {
			continue
		}
		if len(m.request.Changes) == 0 {
			m.out.Notes = append(m.out.Notes, "keys in "+t.path+" that were disabled or retired after the snapshot work again, unless the restore has --audit")
		}
		for _, c := range m.request.Changes {
			if m.request.Verify || c.Restriction == "" || !strings.HasPrefix(strings.TrimPrefix(c.Namespace+"/"+c.Path, "/"), t.path) {
				continue
			}
			if err := m.batch.flush(ctx); err != nil {
				return err
			}
			note, err := m.reapply(ctx, c)
			if err != nil {
				return err
			}
			if note != "" {
				m.out.Notes = append(m.out.Notes, strings.TrimPrefix(c.Namespace+"/"+note, "/"))
			}
		}
	}
	return nil
}
