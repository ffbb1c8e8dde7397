package imports

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxHolds lets one transaction lift all holds.
const maxHolds = 3500

// held is a mount or a key that is on hold.
type held struct {
	record string
	// path is empty if the mount was removed.
	path string
	// mount is nil for a signing key, and once a removed mount has no leases.
	mount *mount.Mount
}

// holdsOf returns the holds of a source, or of all with "", in the order of their paths.
func (s *Store) holdsOf(v *state.View, source string) (all []held) {
	for record, x := range v.Scan(state.OnHoldPrefix, "") {
		if source != "" && x.Owner != source {
			continue
		}
		id, name, _ := strings.Cut(strings.TrimPrefix(record, state.OnHoldPrefix), "/")
		h := held{record, s.Mounts.PathOf(v, id+"/"), s.Mounts.ByPrefix(v, id+"/")}
		if id == "core" {
			h.path = "identity"
		}
		if h.path != "" && name != "" {
			h.path += "/" + name
		}
		all = append(all, h)
	}
	slices.SortFunc(all, func(a, b held) int { return strings.Compare(a.path, b.path) })
	return all
}

func (s *Store) allOnHold(call *engine.Call, input proto.Message) (subjects []engine.Subject, _ error) {
	if in, ok := input.(*conclavev1.ImportMaterialRequest); ok && in.DryRun {
		return nil, nil
	}
	for _, h := range s.holdsOf(state.Whole(call.Tx).View, call.Path) {
		if h.path != "" {
			subjects = append(subjects, engine.Subject{Action: impact.Configure, Path: h.path, Tree: true})
		}
	}
	return subjects, nil
}

func (s *Store) namedInHold(call *engine.Call, input proto.Message) (subjects []engine.Subject, _ error) {
	in := input.(*conclavev1.ImportHoldRequest)
	paths := slices.Concat(in.Mounts, in.PausedKeys, in.ReservedKeys)
	if len(paths) > maxPaths {
		return nil, invalid("a request can have at most %d paths", maxPaths)
	}
	for _, path := range paths {
		if m, _ := s.Mounts.Of(state.Whole(call.Tx).View, path); m != nil && !m.IsKV() {
			subjects = append(subjects, engine.Subject{Action: impact.Configure, Path: path, Tree: true})
		}
	}
	return subjects, nil
}

func (r *request) hold(_ context.Context, in *conclavev1.ImportHoldRequest) (*conclavev1.Nothing, error) {
	if err := r.continueRun(in.Run); err != nil {
		return nil, err
	}
	for _, path := range in.Mounts {
		m, rest := r.Mounts.Of(r.tx.View, path)
		if m == nil || rest != "" {
			return nil, fault.New(fault.NotFound, "there is no mount at %.128q", path)
		}
		if err := r.holdMount(m, path); err != nil {
			return nil, err
		}
	}
	for i, path := range slices.Concat(in.PausedKeys, in.ReservedKeys) {
		if err := r.holdKey(path, i >= len(in.PausedKeys)); err != nil {
			return nil, err
		}
	}
	r.call.AuditList("held", slices.Concat(in.Mounts, in.PausedKeys))
	r.call.AuditList("reserved", in.ReservedKeys)
	return new(conclavev1.Nothing), nil
}

var errNoSnapshot = precondition("this requires a run with a snapshot")

func (r *request) holdMount(m *mount.Mount, path string) error {
	switch {
	case r.Status.SnapshotTime == 0:
		return errNoSnapshot
	case m.BuiltIn || m.IsKV():
		return nil
	case !r.tx.View.OnHold(m.Prefix, "") && mount.Promises(r.tx, m.Prefix):
		return precondition("the mount %s has its own leases or unfinished rotations, which a hold would stop; revoke its leases first", path)
	}
	return r.putHold(m.Prefix)
}

func (r *request) holdKey(path string, reserve bool) error {
	m, name := r.Mounts.Of(r.tx.View, path)
	switch {
	case m == nil || name == "" || engine.CheckPath(path) != nil || m.Engine.Importer == nil || m.Engine.Importer.Reserve == nil:
		return invalid("%.256q is not the path of a transit key", path)
	case reserve:
		call := r.inside(m)
		call.Path = name
		return m.Engine.Importer.Reserve(call)
	case r.Status.CutOver != 0 || r.tx.View.OnHold(m.Prefix, ""):
		return nil
	}
	return r.putHold(m.Prefix + name)
}

func (r *request) putHold(what string) error {
	switch before, ok, err := r.tx.Get(state.OnHoldPrefix + what); {
	case err != nil || ok && before.Index.Owner == r.source:
		return err
	case ok:
		return precondition("a mount or key is on hold for the Vault cluster %s; finish or abandon that import first", before.Index.Owner)
	case r.tx.View.Count(state.OnHoldPrefix) >= maxHolds:
		return precondition("at most %d mounts and keys can be on hold; import with --snapshot, which holds whole mounts", maxHolds)
	}
	r.tx.Put(state.OnHoldPrefix+what, &engine.Record{Index: engine.Index{Owner: r.source}})
	return nil
}

// lift keeps the hold of a removed mount, whose leases must be dropped without being revoked.
func (r *request) lift() {
	for _, h := range r.holdsOf(r.tx.View, r.source) {
		if h.path != "" || h.mount == nil {
			r.tx.Delete(h.record)
		}
	}
	r.tx.Delete(state.RehearsalsPrefix + r.source)
}

// orphanedHolds finds those that lift has kept.
func (s *Store) orphanedHolds(v *state.View, _ time.Time) (found []string) {
	for _, h := range s.holdsOf(v, "") {
		if h.path == "" && h.mount == nil && !v.Rehearses(v.Index(h.record).Owner) {
			found = append(found, h.record)
		}
	}
	return found
}

func (s *Store) gauge() float64 {
	if root, ok := state.From(s.Host.State()); ok && root.AwaitsCutOver() {
		return 1
	}
	return 0
}
