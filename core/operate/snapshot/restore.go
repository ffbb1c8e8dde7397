package snapshot

import (
	"context"
	"slices"
	"strconv"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/operate/snapshot/snapfile"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var (
	errForeign = fault.New(fault.Precondition, "the snapshot is from another cluster and requires that cluster's key shares: 'conclave operator snapshot restore FILE' prompts for them")
	errRetired = fault.New(fault.Precondition, "the snapshot is authenticated by keys that the cluster has retired, for example by a rekey, so a holder of old key shares could have forged it; "+
		"if you trust where it was kept, add --allow-retired-keys, or -force with Vault's CLI")
	errSelection = fault.New(fault.Precondition, "a namespace, --mount, --missing-only and --include-destroyed apply only to a snapshot of this cluster; "+
		"restore the whole snapshot into a new cluster with --namespace /, or single secrets with 'conclave kv restore'")
)

// restoration is a restore or a verification in progress.
type restoration struct {
	*Store
	request *Request
	out     *conclavev1.RestoreSnapshotResponse
	batch   batch
}

// Restore verifies a snapshot, and restores from it unless the request only verifies.
func (s *Store) Restore(ctx context.Context, r *Request) (*conclavev1.RestoreSnapshotResponse, error) {
	if err := r.check(); err != nil {
		return nil, err
	}
	records, err := newSpool(s.Scratch)
	if err != nil {
		return nil, err
	}
	defer records.close()
	file, err := snapfile.Scan(r.Archive, records.add)
	if err == nil {
		err = records.finish()
	}
	if err != nil {
		return nil, err
	}
	b := &restoration{Store: s, request: r, out: file.Response()}
	ring, err := b.authenticate(file)
	if err != nil || ring == nil {
		return b.out, err
	}
	defer ring.Wipe()
	if !r.Verify {
		if b.out.RetiredKeys && !r.AllowRetiredKeys && len(r.Shares) == 0 {
			return nil, errRetired
		}
		if err := b.checkFormat(file); err != nil {
			return nil, err
		}
		if !s.restoring.TryLock() {
			return nil, fault.New(fault.Unavailable, "another restore is in progress; try again after it")
		}
		defer s.restoring.Unlock()
		if b.batch.commit = s.change; !b.out.Own {
			b.batch.commit = s.changeExempt
		}
	}
	b.out.Opened, b.out.Records = true, 0
	from := &source{records, ring, file.Origin()}
	if err := b.run(ctx, file, from.open("", "", nil)); err != nil || r.Verify {
		return b.out, err
	}
	return b.out, s.Host.Note("snapshot/restored", b.auditFields(file)...)
}

// authenticate returns the keyring that opens the records, which the caller wipes. It returns none
// for the verification of another cluster's snapshot without key shares.
//
// Only the live keyring makes a snapshot the cluster's own: anybody can build a snapshot that names
// the cluster and brings a keyring that authenticates it.
func (b *restoration) authenticate(file *snapfile.Summary) (*keyring.Keyring, error) {
	root, err := b.Host.View()
	if err != nil {
		return nil, err
	}
	leastTerm, err := b.LeastTerm(root)
	if err != nil {
		return nil, err
	}
	live, err := b.Ring()
	if err != nil {
		return nil, err
	}
	r, trust := b.request, file.Trust(live, leastTerm)
	b.out.Own, b.out.RetiredKeys = trust != keyring.Forged, trust == keyring.Retired
	if b.out.Own && len(r.Shares) == 0 {
		return live, nil
	}
	live.Wipe()
	switch {
	case len(r.Shares) > 0:
		if r.OnlyVerifies() {
			b.out.Own = false // its contents are counted as for a new cluster
		}
		return file.Unlock(r.Shares)
	case file.Cluster == state.Cluster(root.State()) && file.Origin() == state.Origin(root.State()):
		return nil, snapfile.ErrAltered
	case r.selects():
		return nil, errSelection
	case r.Verify:
		return nil, nil
	}
	return nil, errForeign
}

// checkFormat rejects records that a node of this cluster would misread.
func (b *restoration) checkFormat(file *snapfile.Summary) error {
	root, err := b.Host.View()
	if err == nil && file.Format > state.FormatOf(root) {
		return fault.New(fault.Precondition, "the snapshot has storage format %d, and this cluster has format %d: finish the upgrade of all nodes, then restore it",
			file.Format, state.FormatOf(root))
	}
	return err
}

func (b *restoration) run(ctx context.Context, file *snapfile.Summary, root *namespace) error {
	switch r := b.request; {
	case r.Secret != "":
		return b.oneSecret(ctx, root)
	case r.Credentials:
		return b.credentials(ctx, root)
	case b.out.Own:
		return b.merge(ctx, root)
	case r.selects():
		return errSelection
	}
	return b.rebuild(ctx, file, root)
}

func (b *restoration) auditFields(file *snapfile.Summary) []audit.Field {
	fields := []audit.Field{
		{Name: "cluster", Value: file.Cluster},
		{Name: "made", Value: file.Made.UTC().Format(time.RFC3339)},
		{Name: "records", Value: strconv.FormatUint(b.out.Records, 10)},
	}
	r := b.request
	for _, f := range []audit.Field{{Name: "secret", Value: r.Secret}, {Name: "namespace", Value: r.Namespace}, {Name: "mount", Value: r.Mount}} {
		if f.Value != "" {
			fields = append(fields, f)
		}
	}
	if b.out.Skipped > 0 {
		fields = append(fields, audit.Field{Name: "skipped", Value: strconv.FormatUint(b.out.Skipped, 10)})
	}
	if r.IncludeDestroyed {
		fields = append(fields, audit.Field{Name: "include_destroyed", Value: "true"})
	}
	if b.out.RetiredKeys {
		fields = append(fields, audit.Field{Name: "retired_keys", Value: "true"})
	}
	return fields
}

// leave reports something that is not restored.
func (b *restoration) leave(what, why string) {
	if line := what + ": " + why; !slices.Contains(b.out.Left, line) {
		b.out.Left = append(b.out.Left, line)
	}
}

// engineOf returns the engine of a saved mount. It reports a mount that has none.
func (b *restoration) engineOf(n *namespace, e *peerv1.MountTable_Entry) *engine.Engine {
	engines := b.Mounts.Engines
	if isMethod(e) {
		engines = b.Mounts.Methods
	}
	if engines[e.Mount.Type] == nil {
		b.leave(n.path+e.Mount.Path, "this version does not support mounts of the type "+e.Mount.Type)
	}
	return engines[e.Mount.Type]
}

// markRestored gives a mount a new timeline, see engine.Call.Timeline.
func (b *restoration) markRestored(e *peerv1.MountTable_Entry) {
	e.Restored = max(b.Host.Node().Now().UnixNano(), e.Restored+1)
}

const unknownKind = "this version does not support some of its records; restore with the version that saved the snapshot"

// ruleFor returns what is declared for a record of a mount. It reports a record without a kind.
func (b *restoration) ruleFor(t *target, e *entry) engine.OnRestore {
	k := t.engine.Records.Of(e.path[len(t.savedPrefix):])
	if k == nil {
		b.leave(t.path, unknownKind)
		return engine.RestoreNever
	}
	return k.Restore
}
