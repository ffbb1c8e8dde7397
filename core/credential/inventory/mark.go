package inventory

import (
	"bytes"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// A mark covers the present value of a credential and all earlier ones. Its record stays when the
// value is replaced, so that a rollback is compromised again.

func (item *Item) markPath() string { return state.CompromisedPrefix + item.Key }

func (item *Item) engineType() string {
	if item.Mount == nil {
		return ""
	}
	return item.Mount.Engine.Type
}

func (item *Item) loadMark(tx *state.Tx, now time.Time) error {
	r, err := state.Read(tx, item.markPath(), new(peerv1.CompromiseRecord))
	if err != nil || r.Mark == nil {
		return err
	}
	covered := item.isCoveredBy(r)
	if tracksFields(r) {
		fields, err := item.fields(tx, now)
		if err != nil {
			return err
		}
		item.Leaked = leakedFields(r, fields)
		covered = covered && !item.hasStaleGeneration(r, fields)
	}
	if covered || len(item.Leaked) > 0 || r.Overflow {
		item.Compromised, item.partlyReplaced = r.Mark, !covered
	}
	return nil
}

func (item *Item) isCoveredBy(r *peerv1.CompromiseRecord) bool {
	if r.Engine != item.engineType() { // the mount was upgraded, and the marked value became the first generation
		return item.Generation <= 1
	}
	stagedBefore := item.Staged && item.Made.Unix() <= r.Mark.GetTime().GetSeconds() // it was readable next to the marked value
	return bytes.Equal(r.Identity, item.Identity) && (item.Generation <= r.Generation || stagedBefore)
}

// hasStaleGeneration reports whether no credential accounts for the generation of a set of
// variables. It stays the same while only references change, or while a declared setting remains.
func (item *Item) hasStaleGeneration(r *peerv1.CompromiseRecord, fields []engine.Field) bool {
	if !slices.ContainsFunc(fields, func(f engine.Field) bool { return f.Reference == nil && len(f.Secret) > 0 }) {
		return r.References
	}
	return item.Class == conclavev1.Class_CLASS_VARIABLES && uint64(item.Version) > r.Generation && item.Oldest.Unix() > r.Mark.GetTime().GetSeconds()
}

// isOutsideGeneration reports whether a field has a credential that generations ignore: one in a
// reference, or one that looks like a setting, as the contents of KEY_FILE do.
func (item *Item) isOutsideGeneration(f engine.Field) bool {
	if len(f.Secret) == 0 {
		return false
	}
	found, _ := reference.Classify(f.Name, f.Secret[0], "")
	return f.Reference != nil || item.Class == conclavev1.Class_CLASS_VARIABLES && len(found) == 0
}

// Mark buffers that the present value of a credential has leaked, and raises secret.compromised
// unless it was marked already. The incident may be empty. Received are the credentials that the
// references of a set of variables resolve to.
func (s *Store) Mark(tx *state.Tx, now time.Time, item *Item, incident, by string, received ...[]byte) error {
	r := &peerv1.CompromiseRecord{
		Mark:       &conclavev1.CompromiseMark{Incident: incident, By: by, Time: timestamppb.New(now.Truncate(time.Second))},
		Generation: item.Generation, Identity: item.Identity, Engine: item.engineType(),
	}
	if item.Alternates { // the other account's password is known too
		r.Generation++
	}
	if item.Kind == engine.KindSecret && item.Class == conclavev1.Class_CLASS_VARIABLES {
		// The generation is that of the oldest credential in the set, and the newer ones have
		// leaked too.
		r.Generation = max(r.Generation, uint64(item.Version))
	}
	before, err := state.Read(tx, item.markPath(), new(peerv1.CompromiseRecord))
	if err != nil {
		return err
	}
	fields, err := item.fields(tx, now)
	if err != nil {
		return err
	}
	if len(fields)+len(before.Key) > 0 {
		r.Key, r.Digests, r.Undoable, r.Overflow = before.Key, before.Digests, before.Undoable, before.Overflow
		addDigests(r, append(secretsIn(fields), received...), fields, false)
		r.References = len(received) > 0 || slices.ContainsFunc(fields, item.isOutsideGeneration)
	}
	if incident == "" && item.Compromised.GetIncident() != "" {
		r.Mark.Incident, r.Mark.By = item.Compromised.Incident, item.Compromised.By
	}
	marked := item.Compromised != nil && !item.partlyReplaced
	if marked { // after a rollback, later values stay covered
		r.Generation = max(r.Generation, before.Generation)
		if incident == "" {
			r.Mark = item.Compromised
		}
	}
	item.Compromised, item.partlyReplaced = r.Mark, false
	if err := state.Write(tx, item.markPath(), r, 0); err != nil || marked {
		return err
	}
	return s.announceMark(tx, now, item, Leak{Incident: r.Mark.Incident, By: by})
}

func (s *Store) announceMark(tx *state.Tx, now time.Time, item *Item, leak Leak) error {
	var fields []audit.Field
	if leak.Repeatable {
		fields = []audit.Field{{Name: withdrawal.Repeatable, Value: "true"}}
	}
	return s.announce(tx, now, "secret.compromised", map[string]any{
		"path": item.Path, "owner": item.Owner, "environment": item.Environment, "incident": leak.Incident, "by": leak.By,
	}, fields...)
}

// announce sends an event to webhooks and the audit log. Only the latter gets the fields.
func (s *Store) announce(tx *state.Tx, now time.Time, event string, data map[string]any, fields ...audit.Field) error {
	for _, name := range []string{"path", "incident", "by", "field", "reason"} {
		if value, _ := data[name].(string); value != "" {
			fields = append(fields, audit.Field{Name: name, Value: value})
		}
	}
	tx.Audit(strings.ReplaceAll(event, ".", "/"), fields...)
	return s.host.Raise(tx, now, event, data)
}

// CarryMark gives the copy of a secret the digests of the source's former compromised values, so
// that a rollback of the copy is compromised again.
func CarryMark(tx *state.Tx, source, copied *Item) error {
	r, err := state.Read(tx, source.markPath(), new(peerv1.CompromiseRecord))
	if err != nil || len(r.Digests) == 0 {
		return err
	}
	r.Engine, r.Identity, r.Generation = copied.engineType(), nil, 0
	return state.Write(tx, copied.markPath(), r, 0)
}

// IsMarked reports whether a credential has a mark, which may be for a former value. It opens no
// record.
func IsMarked(v *state.View, key string) bool { return v.RevisionOf(state.CompromisedPrefix+key) != 0 }
