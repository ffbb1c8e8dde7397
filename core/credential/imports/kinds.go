package imports

import (
	"context"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/cubbyhole"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// put passes an item to the package that owns its kind. Replace says that it was imported before.
func (r *request) put(ctx context.Context, item *conclavev1.ImportItem, replace bool) (*peerv1.ImportMaterialRecord, error) {
	m, err := r.mountOf(item)
	if err != nil {
		return nil, err
	}
	out := new(peerv1.ImportMaterialRecord)
	if m != nil {
		out.Mount = m.Prefix
	}
	switch {
	case item.Token != nil:
		out.Records, err = r.putToken(ctx, m, item)
	case item.Cubbyhole != nil:
		out.Records, err = cubbyhole.Import(r.tx, r.source, item.Cubbyhole)
	case item.Wrapped != nil:
		out.Records, err = r.Wrapped.Import(r.tx, r.source, item.Wrapped)
	case item.Enrollment != nil:
		out.Records, err = r.MFA.Import(r.call, item.Enrollment, replace)
	case item.SigningKey != nil:
		if out.Records, err = idtoken.Import(r.inside(r.Mounts.BuiltIn["identity"]), item.SigningKey, r.Status.Started); err == nil {
			err = r.putHold(out.Records[0])
		}
	default:
		out.Records, err = r.putInMount(ctx, m, item)
	}
	return out, err
}

// mountOf returns the mount of an item, or nil if it belongs to a built-in one.
func (r *request) mountOf(item *conclavev1.ImportItem) (*mount.Mount, error) {
	kinds := 0
	for field := range item.ProtoReflect().Range {
		if field.Message() != nil {
			kinds++
		}
	}
	m, rest := r.Mounts.Of(r.tx.View, item.Mount)
	switch {
	case kinds != 1:
		return nil, invalid("an item must be of exactly one kind")
	case item.Mount == "" || m != nil && m.BuiltIn:
		return nil, nil
	case m == nil || rest != "":
		return nil, fault.New(fault.NotFound, "its mount was not imported")
	}
	if x := r.tx.View.Index(state.OnHoldPrefix + m.Prefix); x == nil || x.Owner != r.source {
		return nil, precondition("its mount is not on hold for this import")
	}
	return m, nil
}

func (r *request) inside(m *mount.Mount) *engine.Call {
	call := m.Call(r.tx, r.call.Now)
	call.Cache = r.call.Cache
	return call
}

// putToken first lets the auth method store what it needs for renewals.
func (r *request) putToken(ctx context.Context, m *mount.Mount, item *conclavev1.ImportItem) ([]string, error) {
	if _, err := r.putInMount(ctx, m, item); err != nil && err != engine.ErrNotImportable {
		return nil, err
	}
	return r.Tokens.Import(r.call, r.source, m, item.Token)
}

func (r *request) putInMount(ctx context.Context, m *mount.Mount, item *conclavev1.ImportItem) ([]string, error) {
	if m == nil || m.Engine.Importer == nil || m.Engine.Importer.Put == nil {
		return nil, engine.ErrNotImportable
	}
	call := r.inside(m)
	records, err := m.Engine.Importer.Put(ctx, call, item)
	for i := range records {
		records[i] = m.Prefix + records[i]
	}
	if err != nil || call.Lease == nil {
		return records, err
	}
	at, err := r.Leases.Import(r.tx, m, item.Lease, call.Lease)
	return append([]string{at}, records...), err
}

// deleteRecords removes an item without any effect on another system.
func (r *request) deleteRecords(ctx context.Context, mountPrefix string, records []string) error {
	m := r.Mounts.ByPrefix(r.tx.View, mountPrefix)
	for _, record := range records {
		name, own := strings.CutPrefix(record, mountPrefix)
		if m == nil || !own || m.Engine.Importer.Remove == nil {
			r.tx.Delete(record)
		} else if err := m.Engine.Importer.Remove(ctx, r.inside(m), name); err != nil {
			return err
		}
	}
	return nil
}
