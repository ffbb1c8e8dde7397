package mount

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// ActsOutside reports whether the mount manages accounts at another system.
func (m *Mount) ActsOutside() bool { return m.Engine.External.Compare != nil }

// CheckHold rejects a request that only Vault may serve until the cut-over.
func (t Target) CheckHold(v *state.View) error {
	if t.waitsForCutOver() && v.OnHold(t.Mount.Prefix, "") {
		return engine.ErrOnHold
	}
	return nil
}

func (t Target) waitsForCutOver() bool {
	switch m, r := t.Mount, t.Route; {
	case r.Anonymous: // logins, ACME and one-time passwords
		return m.Method || r.Verb.Changes() && !r.Public
	case m.ActsOutside():
		return r.Reveals == nil && !r.Impact.Action.Has(impact.Describe|impact.Configure|impact.Destroy)
	default:
		return r.Issues && m.Authority() != nil
	}
}

var vaultAccessor = lazyregexp.New(`^[\w-]+_[0-9a-f]{8}$`)

// keepAccessor gives a new mount an ID from which AccessorOf derives the accessor that it had in
// Vault.
func (s *Router) keepAccessor(v *state.View, e *peerv1.MountTable_Entry, accessor string) error {
	if !vaultAccessor.MatchString(accessor) {
		return fault.New(fault.Invalid, "id must be an accessor, such as auth_userpass_1a2b3c4d")
	}
	e.Id = accessor[len(accessor)-8:] + e.Id[8:]
	table, err := s.Table(v)
	if err != nil {
		return err
	}
	for _, other := range table.Record.Entries {
		if AccessorOf(other) == AccessorOf(e) {
			return fault.New(fault.AlreadyExists, "the mount %s already has this accessor", other.Mount.Path)
		}
	}
	return nil
}

// newEntry returns the entry of a mount that a caller enables.
func (s *Router) newEntry(ctx context.Context, call *engine.Call, m *conclavev1.Mount) (*peerv1.MountTable_Entry, error) {
	e := &peerv1.MountTable_Entry{Id: state.NewID(), Mount: m}
	if accessor := access.CalledBy(ctx).Kept.Take(); accessor != "" {
		return e, s.keepAccessor(state.Whole(call.Tx).View, e, accessor)
	}
	return e, nil
}

// EnableImported carries out an authorized engine.ImpliedRequest that enables a mount or auth
// method.
func (s *Router) EnableImported(ctx context.Context, call *engine.Call, input proto.Message) (proto.Message, error) {
	if in, ok := input.(*conclavev1.EnableAuthMethodRequest); ok {
		return s.enableMethod(ctx, call, in)
	}
	return s.enableMount(ctx, call, input.(*conclavev1.EnableMountRequest))
}

// Initial returns the mount that a new cluster has.
func Initial() *conclavev1.Mount {
	return &conclavev1.Mount{Path: "secret", Type: versioned, Description: "versioned secrets"}
}

// addImported lets a KV mount replace the initial mount, if nobody has used that. It keeps the ID,
// so no record is ever deleted.
func addImported(tx *state.Tx, e *peerv1.MountTable_Entry) error {
	table, old, err := mountAt(tx, e.Mount.Path)
	if err != nil || e.Mount.Type != versioned && e.Mount.Type != plain || !isUnused(tx, old) {
		return addMount(tx, e)
	}
	old.Mount = e.Mount
	return state.Write(tx, TablePath, table, 0)
}

// formerProfileLabels are those that the production profile required in the initial mount, up to
// version 0.7.0.
var formerProfileLabels = []string{"class", "owner", "environment"}

func isUnused(tx *state.Tx, e *peerv1.MountTable_Entry) bool {
	for range tx.Below(e.Id+"/").Scan("", "") {
		return false
	}
	m, initial := e.Mount, Initial()
	return m.Path == initial.Path && m.Type == initial.Type && m.Description == initial.Description && proto.Size(m.Config)+proto.Size(m.Labels) == 0 &&
		(len(m.RequiredMetadata) == 0 || slices.Equal(m.RequiredMetadata, formerProfileLabels))
}
