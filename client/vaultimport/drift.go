package vaultimport

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"
)

const deletedVersion = "the version is deleted, so its value cannot be read; if you need it, undelete it at the source or use --snapshot, and import with --update --prune"

// drift is how the cluster's copy of a versioned secret differs from the source.
type drift struct {
	// other says that only writing the whole secret again makes both the same.
	other bool
	// shared says that both have a version with the same creation time, which only an import sets.
	shared   bool
	metadata bool
	// refill says that the source has a value that the copy lacks.
	refill                             bool
	missing, destroy, delete, undelete []uint32
}

func (h *history) deleted(n uint32) bool {
	at, err := time.Parse(time.RFC3339Nano, h.Versions[n].Deleted)
	return err == nil && !at.IsZero() && !at.After(time.Now())
}

func (m *versionedMount) readable(name string, n uint32, theirs *history) bool {
	return !theirs.deleted(n) || m.Snapshot.version(m.mount, name, n) != nil
}

func (m *versionedMount) reportDeleted(name string, theirs, ours *history) {
	for n, v := range theirs.Versions {
		if copied, ok := ours.Versions[n]; !v.Destroyed && (!ok || copied.Destroyed) && !m.readable(name, n, theirs) {
			m.left(fmt.Sprintf("%s/data/%s?version=%d", m.mount, name, n), deletedVersion)
		}
	}
}

func (m *versionedMount) driftOf(name string, theirs, ours *history) *drift {
	d := &drift{metadata: ours.CASRequired != theirs.CASRequired || ours.MaxVersions != theirs.MaxVersions || ours.after() != theirs.after() || !maps.Equal(ours.Custom, theirs.Custom)}
	newest, kept := ours.newest(), cmp.Or(theirs.MaxVersions, m.kept, 10)
	d.missing = slices.DeleteFunc(slices.Sorted(maps.Keys(theirs.Versions)), func(n uint32) bool { return n <= newest })
	d.other = newest > theirs.newest() || newest > 0 && len(d.missing) > 0 && d.missing[0] > newest+1
	for _, n := range slices.Sorted(maps.Keys(ours.Versions)) {
		v := ours.Versions[n]
		t, ok := theirs.Versions[n]
		d.shared = d.shared || ok
		switch {
		case ok && !t.Created.Truncate(time.Millisecond).Equal(v.Created.Truncate(time.Millisecond)):
			d.other = true
		case len(d.missing) > 0 && n+kept <= theirs.newest(): // the new versions displace it
		case v.Destroyed:
			d.refill = d.refill || ok && !t.Destroyed && m.readable(name, n, theirs)
		case !ok || t.Destroyed:
			d.destroy = append(d.destroy, n)
		case theirs.deleted(n) && !ours.deleted(n):
			d.delete = append(d.delete, n)
		case !theirs.deleted(n) && ours.deleted(n):
			d.undelete = append(d.undelete, n)
		}
	}
	return d
}

// catchUp reconciles a secret whose history the cluster shares. Each kind of difference is a step
// of its own, because each has its own flag.
func (m *versionedMount) catchUp(ctx context.Context, it item, name string, theirs *history, d *drift) error {
	var steps []item
	add := func(c *change, conflict string, write func(context.Context, bool) (bool, error)) {
		step := it
		step.change, step.conflict, step.additive, step.write = c, conflict, c == nil, write
		steps = append(steps, step)
	}
	mark := func(action string, numbers []uint32) func(context.Context, bool) (bool, error) {
		return m.writing(m.mount+"/"+action+"/"+name, map[string]any{"versions": numbers})
	}
	it.proven = d.shared && !d.metadata && !d.refill && d.undelete == nil
	if len(d.missing) > 0 {
		add(nil, "", func(ctx context.Context, _ bool) (bool, error) {
			return m.versions(ctx, name, theirs, d.missing, false)
		})
	} else if d.metadata {
		add(&change{what: "its metadata has changed at the source", update: true}, differs, func(ctx context.Context, _ bool) (bool, error) { return m.writeMetadata(ctx, name, theirs) })
	}
	if d.destroy != nil {
		add(&change{what: fmt.Sprintf("the source has destroyed the versions %v", d.destroy), prune: true}, "", mark("destroy", d.destroy))
	}
	if d.delete != nil {
		add(&change{what: fmt.Sprintf("the source has deleted the versions %v", d.delete), prune: true}, "", mark("delete", d.delete))
	}
	if d.undelete != nil {
		add(&change{what: fmt.Sprintf("the versions %v are not deleted at the source", d.undelete), update: true}, "", mark("undelete", d.undelete))
	}
	if d.refill {
		add(&change{"the source has a version whose value is missing here", true, true}, "", it.write)
	}
	if it.equal = steps == nil; it.equal {
		steps = append(steps, it)
	}
	counted := false
	for _, step := range steps {
		step.uncounted = counted
		became, err := m.reconcile(ctx, step)
		if err != nil {
			return err
		}
		counted = counted || became != behind
	}
	return nil
}

func (i *importer) versionsState(ctx context.Context, path string) (json.RawMessage, error) {
	var h history
	if found, _, err := i.find(ctx, path, &h); !found || err != nil {
		return nil, err
	}
	return asJSON(&h), nil
}
