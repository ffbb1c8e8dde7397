package cleanup

import (
	"context"
	"maps"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/mfa"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// sweepEvery is in verified time.
	sweepEvery = 6 * time.Hour
	// batch is how many entities one transaction deletes. Each has four records.
	batch = state.Piece / 4
)

// unused is an entity, with the view in which it was found.
type unused struct {
	*identity.Entity
	in *state.View
}

func (c *cleaner) run(ctx context.Context, _ uint64) error {
	for swept, pause := (time.Time{}), time.Second; sleep.For(ctx, pause); {
		began, verified := time.Now(), state.ClockOf(c.host.State()).Verified(c.host.Node().Now())
		if verified.Sub(swept).Abs() < sweepEvery {
			continue
		}
		switch err := c.sweep(ctx, verified); {
		case err == nil:
			swept, pause = verified, time.Second
		case domain.IgnoreTransient(err) != nil:
			return err
		default:
			pause = max(time.Second, 50*time.Since(began))
		}
	}
	return nil
}

func (c *cleaner) sweep(ctx context.Context, verified time.Time) error {
	found := map[string]unused{}
	err := domain.Read(c.host, func(root *state.View) error {
		for in := range root.Namespaces() {
			if err := c.findUnused(in, verified, found); err != nil {
				return err
			}
		}
		return keepMentioned(root, found)
	})
	if err != nil {
		return err
	}
	for some := range slices.Chunk(slices.Collect(maps.Values(found)), batch) {
		if err := c.remove(ctx, some); err != nil {
			return err
		}
	}
	return nil
}

func (c *cleaner) findUnused(v *state.View, verified time.Time, found map[string]unused) error {
	tx := v.Begin(false)
	for path := range v.Scan(identity.CleanupPrefix, "") {
		settings, err := state.Read(tx, path, new(conclavev1.EntityCleanup))
		if err != nil {
			return err
		}
		// Lost writes include the records of logins.
		tracked := max(settings.Since.GetSeconds(), hold.LastLoss(v.State()).GetUntil().GetSeconds())
		for _, alias := range v.Scan(state.AliasesPrefix+path[len(identity.CleanupPrefix):]+"/", "") {
			e, err := c.identities.Find(tx, alias.Owner)
			if err != nil {
				return err
			}
			if e != nil && e.Disposable() && max(e.Aliases[0].UsedUntil, e.Updated, tracked)+int64(settings.UnusedForSeconds) <= verified.Unix() {
				found[e.ID] = unused{e, v}
			}
		}
	}
	return nil
}

func (c *cleaner) remove(ctx context.Context, entities []unused) error {
	_, err := domain.Try(ctx, c.host, func(root *state.Tx) error {
		for _, e := range entities {
			in, open := root.View.In(e.in.Namespace())
			if !open {
				continue
			}
			tx := root.In(in)
			unchanged := func(path string) bool {
				tx.Guard(path)
				return in.RevisionOf(path) == e.in.RevisionOf(path)
			}
			// A restriction that was added after the search must not vanish with the entity.
			if !unchanged(state.RightsFence) || !unchanged(mfa.SettingsPath) {
				return domain.ErrConflict
			}
			if unchanged(identity.EntitiesPrefix+e.ID) && unchanged(identity.CleanupPrefix+e.Aliases[0].Accessor) {
				e.Delete(tx)
				tx.Audit("jobs/entity-cleanup", audit.Field{Name: "entity_id", Value: e.ID},
					audit.Field{Name: "alias_name", Value: e.Aliases[0].Name}, audit.Field{Name: "alias_mount_accessor", Value: e.Aliases[0].Accessor})
			}
		}
		return nil
	})
	return err
}
