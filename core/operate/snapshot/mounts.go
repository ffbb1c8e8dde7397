package snapshot

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// remountMark exists from when a deleted mount is added again until its records are restored, so
// that an interrupted restore can continue.
func remountMark(prefix string) string { return hold.Restoring + "/" + strings.TrimSuffix(prefix, "/") }

// remount chooses the mounts of a namespace whose records are restored, and adds those that were
// deleted. A mount that exists keeps its path and settings.
func (m *merger) remount(ctx context.Context, n *namespace) error {
	saved, err := n.table()
	if err != nil {
		return err
	}
	now, err := m.at(n.path)
	if err != nil {
		return err
	}
	saved = slices.DeleteFunc(saved, func(e *peerv1.MountTable_Entry) bool {
		wanted := m.request.Mount
		return isMethod(e) || wanted != "" && wanted != cmp.Or(m.Mounts.PathOf(now, e.Id+"/"), e.Mount.Path)
	})
	if m.request.Mount != "" && len(saved) == 0 {
		return fault.New(fault.NotFound, "the snapshot has no secrets engine at %s; for a moved mount, use its current path", n.path+m.request.Mount)
	}
	var added map[string]bool
	plan := func(tx *state.Tx) (err error) {
		added, err = m.planMounts(tx, n, saved)
		return err
	}
	preview := now.Begin(false)
	if err := plan(preview); err != nil {
		return err
	}
	if m.request.Mount != "" && len(n.mounts) == 0 {
		return fault.New(fault.Precondition, "cannot restore %s", strings.Join(m.out.Left, "; "))
	}
	if preview.Changed() && !m.request.Verify {
		if err := m.batch.add(ctx, n.id, 0, plan); err != nil {
			return err
		}
		if err := m.batch.flush(ctx); err != nil {
			return err
		}
		if now, err = m.at(n.path); err != nil {
			return err
		}
	}
	for id, t := range n.mounts {
		if t.view, t.since = now, now.PositionOf(remountMark(t.prefix)); added[id] && m.request.Verify {
			t.since = math.MaxUint64
		}
		t.live = cmp.Or(m.Mounts.ByPrefix(now, t.prefix), t.saved)
		if t.since != 0 {
			m.out.Mounts++
			m.remounted = append(m.remounted, t)
			if err := m.dropLeftovers(ctx, t); err != nil {
				return err
			}
		}
	}
	return nil
}

// dropLeftovers deletes records that a deleted mount still has, because the sweep has not reached
// them. RestoreNever records describe those that the restore replaces, and a secret that it skips
// would be readable again.
func (m *merger) dropLeftovers(ctx context.Context, t *target) error {
	if m.request.Verify {
		return nil
	}
	for whole := range t.view.Scan(t.prefix, "") {
		path := whole[len(t.prefix):]
		if k := t.engine.Records.Of(path); k == nil || k.Restore != engine.RestoreNever && k.Restore != engine.RestoreSecret {
			continue
		}
		err := m.batch.add(ctx, t.namespace, len(path), func(tx *state.Tx) error {
			if guard.Recovery.Exempt(tx); !t.has(tx, path) {
				tx.Delete(whole)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// planMounts fills the mounts of a namespace, buffers the changes of its table, and returns the IDs
// that it adds.
func (m *merger) planMounts(tx *state.Tx, n *namespace, saved []*peerv1.MountTable_Entry) (added map[string]bool, err error) {
	table, err := state.Read(tx, mount.TablePath, new(peerv1.MountTable))
	if err != nil {
		return nil, err
	}
	clear(n.mounts)
	added = map[string]bool{}
	for _, e := range saved {
		t := &target{engine: m.engineOf(n, e), path: n.path + e.Mount.Path + "/", savedPrefix: e.Id + "/", prefix: e.Id + "/", namespace: n.id}
		t.saved = m.Mounts.Saved(tx.View, e)
		same := func(x *peerv1.MountTable_Entry) bool { return x.Id == e.Id }
		why := ""
		switch i := slices.IndexFunc(table.Entries, same); {
		case t.engine == nil:
			continue
		case i >= 0:
			why = m.planPresent(tx, n, t, table.Entries[i])
		case slices.ContainsFunc(table.Removed, same):
			why = "the mount is still being disabled; restore again when its leases are revoked"
		case taken(tx, table, e.Mount.Path):
			why = "another mount or namespace is there now; move it and restore again, or restore single secrets with 'conclave kv restore'"
		default:
			m.markRestored(e)
			added[e.Id], table.Entries = true, append(table.Entries, e)
			tx.Put(remountMark(t.prefix), new(engine.Record))
		}
		if why == "" {
			n.mounts[e.Id] = t
		} else {
			m.leave(n.path+e.Mount.Path, why)
		}
	}
	if !tx.Changed() {
		return added, nil
	}
	slices.SortFunc(table.Entries, func(a, b *peerv1.MountTable_Entry) int { return strings.Compare(a.Mount.Path, b.Mount.Path) })
	return added, state.Write(tx, mount.TablePath, table, 0)
}

// planPresent fits a target to a mount that exists, or returns why nothing is restored there. Of
// the types before and after an upgrade, only the later one reads the records of both.
func (m *merger) planPresent(tx *state.Tx, n *namespace, t *target, present *peerv1.MountTable_Entry) (why string) {
	t.path = n.path + present.Mount.Path + "/"
	switch e := m.Mounts.Engines[present.Mount.Type]; {
	case e != nil && e.Reads(t.engine.Type):
		t.engine = e
	case m.request.MissingOnly || !t.engine.Reads(present.Mount.Type):
		return "the mount has the type " + present.Mount.Type + " now; upgrade it to " + t.engine.Type + " and restore again"
	default:
		upgraded := mount.Subject{View: tx.View, Mount: m.Mounts.Saved(tx.View, present), Tree: true, Action: impact.Relabel}
		if needsApproval, err := m.evaluate(tx, upgraded); err != nil || needsApproval {
			return "the mount must be upgraded first, which a break-glass order or an approval requirement prevents"
		}
		present.Mount.Type = t.engine.Type
		t.engine.Upgrade.Note(m.call(tx, t, ""))
		if note := "the mount " + t.path + " is upgraded to the type " + t.engine.Type + ", which it has in the snapshot"; !slices.Contains(m.out.Notes, note) {
			m.out.Notes = append(m.out.Notes, note)
		}
	}
	return ""
}

// taken reports whether a path lies in a mount or namespace, or around one.
func taken(tx *state.Tx, table *peerv1.MountTable, path string) bool {
	meet := func(other string) bool { return within(path, other) || within(other, path) }
	for at := range tx.View.Scan(state.NamespacesPrefix, "") {
		if meet(strings.TrimPrefix(at, state.NamespacesPrefix)) {
			return true
		}
	}
	return slices.ContainsFunc(table.Entries, func(e *peerv1.MountTable_Entry) bool { return meet(e.Mount.Path) })
}
