package snapshot

import (
	"context"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/hold"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// credentials brings the passwords that were set at other systems to what a namespace has of an
// older archive, as long as nobody has confirmed that: from then on they may change again.
func (b *bringing) credentials(ctx context.Context, from *state.View, path string) error {
	now, err := b.at(path)
	if fault.Is(err, fault.NotFound) {
		return nil // it was made after the older archive
	}
	if err != nil {
		return err
	}
	if b.out.Own || hold.Of(now) == nil {
		return fault.New(fault.Precondition, "passwords of other systems come from an archive only after a restore into a new cluster, until an operator confirms it")
	}
	theirs, err := state.Read(from.Begin(false), mount.TablePath, new(peerv1.MountTable))
	if err != nil {
		return err
	}
	ours, err := state.Read(now.Begin(false), mount.TablePath, new(peerv1.MountTable))
	if err != nil {
		return err
	}
	w := &writer{bringing: b, from: from, path: path}
	for _, e := range theirs.Entries {
		same := func(x *peerv1.MountTable_Entry) bool { return x.Id == e.Id }
		if b.engineOf(e) == nil || !slices.ContainsFunc(ours.Entries, same) {
			continue
		}
		for at := range from.Scan(e.Id+"/", "") {
			if k := b.engineOf(e).Records.Of(at[len(e.Id)+1:]); k == nil || k.Restore != engine.RestoreCredential || now.RevisionOf(at) == 0 {
				continue
			}
			if err := w.put(ctx, at, at); err != nil {
				return err
			}
		}
	}
	if err := w.flush(ctx); err != nil {
		return err
	}
	for at := range from.Scan(state.NamespacesPrefix, "") {
		record, err := state.Read(from.Begin(false), at, new(peerv1.NamespaceRecord))
		if err != nil {
			return err
		}
		if inside, open := from.In(record.Id); open {
			if err := b.credentials(ctx, inside, path+strings.TrimPrefix(at, state.NamespacesPrefix)+"/"); err != nil {
				return err
			}
		}
	}
	return nil
}
