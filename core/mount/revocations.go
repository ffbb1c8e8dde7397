package mount

import (
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// completePrefix has a record for each mount that issues certificates, by the mount's ID. The
// description in its index is the timeline in which the mount is known to have all its revocations.
// No restore writes these records.
const completePrefix = "core/revocations/"

// Authority returns nil unless the mount issues certificates.
func (m *Mount) Authority() *engine.Authority {
	if c := m.Engine.Credentials; c != nil {
		return c.Authority
	}
	return nil
}

// Call returns a call for the hooks of the mount's engine.
func (m *Mount) Call(tx *state.Tx, now time.Time) *engine.Call {
	return &engine.Call{Now: now, Options: m.Options, Tx: tx.Below(m.Prefix)}
}

func (m *Mount) completePath() string { return completePrefix + strings.TrimSuffix(m.Prefix, "/") }

// Held reports whether the mount may have lost revocations, and so publishes no revocation list.
func (m *Mount) Held(tx *state.Tx) bool {
	tx.Guard(m.completePath())
	x := tx.View.Index(m.completePath())
	return m.Authority() != nil && (x == nil || x.Description != m.Options.Timeline(tx.Below(m.Prefix)))
}

// Release buffers that the mount has all its revocations.
func (m *Mount) Release(tx *state.Tx) {
	tx.Put(m.completePath(), &engine.Record{Index: engine.Index{Description: m.Options.Timeline(tx.Below(m.Prefix))}})
}

// ErrRevocationsHeld is a Precondition, so that clients do not try another node.
var ErrRevocationsHeld = fault.New(fault.Precondition,
	"the revocation status is unknown, because a restore or failover may have lost revocations; an operator must run 'conclave operator revocations replay' or 'accept'")

func (m *Mount) revocationHold(tx engine.Tx) error {
	if m.Held(state.Whole(tx)) {
		return ErrRevocationsHeld
	}
	return nil
}

// NoteRevoked writes the revocations of a job to the audit log, from which they can be replayed. It
// comes before the commit, so a revocation may be there twice, and none is missing.
func (s *Router) NoteRevoked(host domain.Host, mountPrefix string, call *engine.Call) error {
	var revoked []audit.Field
	for _, fact := range call.Facts {
		if fact.Name == engine.FactRevoked {
			revoked = append(revoked, audit.Field{Name: fact.Name, Value: fact.Value})
		}
	}
	if len(revoked) == 0 {
		return nil
	}
	v := state.Whole(call.Tx).View
	namespace, err := v.Path()
	if err != nil {
		return err
	}
	where := []audit.Field{{Name: "path", Value: s.PathOf(v, mountPrefix)}}
	if namespace != "" {
		where = append(where, audit.Field{Name: "namespace", Value: namespace})
	}
	return host.NoteIn(v.Namespace(), "revocations/revoked", append(where, revoked...)...)
}
