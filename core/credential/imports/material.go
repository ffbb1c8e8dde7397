package imports

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The values of ImportResult.Outcome.
const (
	created   = "created"
	updated   = "updated"
	unchanged = "unchanged"
	outdated  = "outdated"
	conflict  = "conflict"
	ended     = "ended"
	rejected  = "rejected"
	removed   = "removed"
)

var errChangedHere = fault.New(fault.AlreadyExists, "it was changed in this cluster after its import")

// materialKeys omits the records that remain only to keep a revoked item from returning.
func (r *request) materialKeys(after string) iter.Seq2[string, *engine.Index] {
	return func(yield func(string, *engine.Index) bool) {
		for key, x := range r.below(materialPrefix).Scan("", after) {
			if !x.Gone && !yield(key, x) {
				return
			}
		}
	}
}

func (r *request) listMaterial(_ context.Context, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.ListNames(in, r.materialKeys(in.After)), nil
}

func (r *request) writeMaterial(ctx context.Context, in *conclavev1.ImportMaterialRequest) (*conclavev1.ImportMaterialResponse, error) {
	if len(in.Items)+len(in.Remove) > maxItems {
		return nil, invalid("a request can have at most %d items and removals", maxItems)
	}
	if !in.DryRun {
		if err := r.continueRun(in.Run); err != nil || r.Status.SnapshotTime == 0 {
			return nil, cmp.Or(err, errNoSnapshot)
		}
	}
	out := new(conclavev1.ImportMaterialResponse)
	for _, item := range in.Items {
		if err := r.attempt(out, item.Key, func() (string, error) { return r.reconcile(ctx, item, in) }); err != nil {
			return nil, err
		}
	}
	for _, key := range in.Remove {
		if err := r.attempt(out, key, func() (string, error) { return r.remove(ctx, key, in.DryRun) }); err != nil {
			return nil, err
		}
	}
	r.auditResults(out.Results)
	return out, nil
}

// attempt adds the result of one item. An item that is rejected changes nothing, and does not stop
// the others.
func (r *request) attempt(out *conclavev1.ImportMaterialResponse, key string, do func() (string, error)) error {
	if err := checkKey(key); err != nil {
		return err
	}
	result := &conclavev1.ImportResult{Key: key}
	err := r.tx.Attempt(func() (err error) {
		result.Outcome, err = do()
		return err
	})
	switch {
	case err == nil:
	case fault.Is(err, fault.AlreadyExists):
		result.Outcome, result.Reason = conflict, fault.From(err).Msg
	case fault.Is(err, fault.Invalid), fault.Is(err, fault.NotFound), fault.Is(err, fault.Precondition):
		result.Outcome, result.Reason = rejected, fault.From(err).Msg
	default:
		return err
	}
	out.Results = append(out.Results, result)
	return nil
}

func (r *request) auditResults(results []*conclavev1.ImportResult) {
	keys := map[string][]string{}
	for _, result := range results {
		keys[result.Outcome] = append(keys[result.Outcome], result.Key)
	}
	for _, outcome := range []string{created, updated, removed} {
		for some := range slices.Chunk(keys[outcome], 40) { // a longer list would be truncated
			r.call.AuditList(outcome, some)
		}
	}
}

// material is an item's record in the ledger, and what has become of the item.
type material struct {
	*peerv1.ImportMaterialRecord
	present, changed bool
}

func (r *request) material(key string) (m material, err error) {
	if m.ImportMaterialRecord, _, err = engine.Load(r.below(materialPrefix), key, new(peerv1.ImportMaterialRecord)); err != nil || len(m.Records) == 0 {
		return m, err
	}
	if m.Mount != "" && !r.Mounts.Has(r.tx.View, m.Mount) {
		return material{ImportMaterialRecord: new(peerv1.ImportMaterialRecord)}, nil
	}
	now, err := r.digestOf(m.Records[0])
	m.present, m.changed = now != nil, now != nil && m.Written != nil && !bytes.Equal(now, m.Written)
	return m, err
}

// revoked reports whether the item was revoked or deleted in this cluster.
func (m material) revoked() bool { return len(m.Records) > 0 && m.Source != nil && !m.present }

// digestOf returns nil if there is no such record.
func (r *request) digestOf(path string) ([]byte, error) {
	record, ok, err := r.tx.Get(path)
	if !ok || record.Index.Gone {
		return nil, err
	}
	sum := sha256.Sum256(slices.Concat(binary.AppendVarint(nil, record.Index.Expires), record.Value))
	return sum[:], nil
}

func (r *request) reconcile(ctx context.Context, item *conclavev1.ImportItem, how *conclavev1.ImportMaterialRequest) (string, error) {
	before, err := r.material(item.Key)
	if err != nil {
		return "", err
	}
	encoded, err := proto.MarshalOptions{Deterministic: true}.Marshal(item)
	if err != nil {
		return "", err
	}
	sum, outcome := sha256.Sum256(encoded), updated
	switch same := bytes.Equal(before.Source, sum[:]); {
	case before.changed && !same:
		return "", errChangedHere
	case before.Source == nil:
		outcome = created
	case before.revoked():
		return ended, nil
	case same && before.present:
		return unchanged, nil
	case same: // nothing was stored, because the mount had the key or issuer under another ID
		outcome = unchanged
	case !how.Update:
		return outdated, nil
	}
	if how.DryRun {
		return outcome, nil
	}
	after, err := r.put(ctx, item, before.present)
	if err != nil {
		return "", err
	}
	if before.present && !slices.Contains(after.Records, before.Records[0]) { // the key names another item now
		if err := r.deleteRecords(ctx, before.Mount, access.Difference(before.Records, after.Records)); err != nil {
			return "", err
		}
	}
	// The other kinds cannot change on hold, or keep their changes when they are imported again.
	if after.Source = sum[:]; item.Enrollment != nil || item.Lease != nil {
		after.Written, err = r.digestOf(after.Records[0])
	}
	return outcome, cmp.Or(err, engine.Store(r.below(materialPrefix), item.Key, after))
}

func (r *request) remove(ctx context.Context, key string, dryRun bool) (string, error) {
	m, err := r.material(key)
	switch {
	case err != nil || dryRun:
		return removed, err
	case m.revoked():
		return removed, engine.StoreIndexed(r.below(materialPrefix), key, m.ImportMaterialRecord, engine.Index{Gone: true})
	}
	r.below(materialPrefix).Delete(key)
	if !m.present || m.changed && !strings.HasPrefix(m.Records[0], mount.Leases) { // an enrollment that was replaced here stays
		return removed, nil
	}
	return removed, r.deleteRecords(ctx, m.Mount, m.Records)
}

// restoredMaterial has the next run import an item again, because a restore omits most kinds.
func restoredMaterial(saved, _ *engine.Record) (*engine.Record, error) {
	r := new(peerv1.ImportMaterialRecord)
	if err := proto.Unmarshal(saved.Value, r); err != nil || saved.Index.Gone {
		return saved, err
	}
	r.Source = nil
	value, err := proto.Marshal(r)
	return &engine.Record{Value: value}, err
}
