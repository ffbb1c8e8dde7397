package inventory

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// MarkedValues are the digests in the mark of a KV secret, which outlast their values. See
// docs/internals/design/secrets.md#leaks.
type MarkedValues struct {
	record *peerv1.CompromiseRecord
	// undoable has every digest.
	undoable    map[string]bool
	distinctive bool
}

// MarkedValuesOf takes an Item.Key. The result is empty if the secret has no mark.
func MarkedValuesOf(tx *state.Tx, key string) (MarkedValues, error) {
	r, err := state.Read(tx, state.CompromisedPrefix+key, new(peerv1.CompromiseRecord))
	m := MarkedValues{record: r, undoable: map[string]bool{}}
	for _, d := range r.GetDigests() {
		m.undoable[string(d)] = false
	}
	for _, d := range r.GetUndoable() {
		m.undoable[string(d)] = true
	}
	return m, err
}

// Mark is nil if the secret has none.
func (m MarkedValues) Mark() *conclavev1.CompromiseMark { return m.record.GetMark() }

// Distinctive returns the mark without the values that can be equal by chance.
func (m MarkedValues) Distinctive() MarkedValues {
	m.distinctive = true
	return m
}

// Has reports whether a value is marked.
func (m MarkedValues) Has(value []byte) (marked bool) {
	if len(m.undoable) > 0 && (!m.distinctive || IsDistinctive(value)) {
		_, marked = m.undoable[digestOf(m.record, value)]
	}
	return marked
}

// TracksFields reports whether the mark has digests. Marks from before format 4 have none.
func (m MarkedValues) TracksFields() bool { return tracksFields(m.record) }

// IsPermanent reports whether a value is marked, and only a dismissal can change that.
func (m MarkedValues) IsPermanent(value []byte) bool {
	return m.Has(value) && !m.undoable[digestOf(m.record, value)]
}

// Leak is a statement that some values have leaked.
type Leak struct {
	Values       [][]byte
	Incident, By string
	// Undoable lets UnmarkValues remove the values, unless something else marks them too.
	Undoable bool
	// Repeatable says that the request has recorded how to mark the values after lost writes.
	Repeatable bool
}

func (l Leak) markAt(now time.Time) *conclavev1.CompromiseMark {
	return &conclavev1.CompromiseMark{Incident: l.Incident, By: l.By, Time: timestamppb.New(now.Truncate(time.Second))}
}

// MarkValues adds values to the mark of a KV secret, and leaves its other fields unmarked. Any
// other credential is marked as a whole.
func (s *Store) MarkValues(tx *state.Tx, now time.Time, item *Item, leak Leak) error {
	if !item.source.isKV() {
		return s.Mark(tx, now, item, leak.Incident, leak.By)
	}
	m, err := MarkedValuesOf(tx, item.Key)
	if err != nil {
		return err
	}
	fields, err := item.fields(tx, now)
	if err != nil {
		return err
	}
	r := m.record
	if r.Mark == nil || item.Staged && item.Compromised == nil { // a later time would cover the staged value
		r.Engine, r.Identity, r.Generation = item.engineType(), nil, 0
	}
	if item.Compromised == nil {
		r.Mark = leak.markAt(now)
	} else if !tracksFields(r) { // the mark predates digests
		addDigests(r, secretsIn(fields), fields, false)
	}
	if r.Mark.Incident == "" && leak.Incident != "" {
		r.Mark.Incident, r.Mark.By = leak.Incident, leak.By
	}
	isNew := slices.ContainsFunc(leak.Values, func(value []byte) bool { return !m.Has(value) })
	addDigests(r, leak.Values, fields, leak.Undoable)
	if err := state.Write(tx, item.markPath(), r, 0); err != nil || !isNew {
		return err
	}
	return s.announceMark(tx, now, item, leak)
}

// MarkEarlier marks values that only earlier or deleted versions of a KV secret have. It takes an
// Item.Key. It raises no event, because nobody has anything to replace.
func (s *Store) MarkEarlier(tx *state.Tx, now time.Time, key string, leak Leak) error {
	item, err := s.FindKey(tx, now, key)
	if item == nil || err != nil {
		return err
	}
	r, err := state.Read(tx, item.markPath(), new(peerv1.CompromiseRecord))
	if err != nil {
		return err
	}
	fields, err := item.fields(tx, now)
	if err != nil {
		return err
	}
	if r.Mark == nil {
		r.Engine, r.Mark = item.engineType(), leak.markAt(now)
	} else if item.Compromised != nil && !tracksFields(r) { // the mark predates digests
		addDigests(r, secretsIn(fields), fields, false)
	}
	addDigests(r, leak.Values, fields, leak.Undoable)
	return state.Write(tx, item.markPath(), r, 0)
}

// UnmarkValues removes those of the values that are undoable.
func (s *Store) UnmarkValues(call *engine.Call, item *Item, values [][]byte, by, reason string) error {
	tx := state.Whole(call.Tx)
	m, err := MarkedValuesOf(tx, item.Key)
	if err != nil {
		return err
	}
	values = slices.DeleteFunc(withTokens(values), func(value []byte) bool { return !m.Has(value) || m.IsPermanent(value) })
	if len(values) == 0 {
		return nil
	}
	r := m.record
	if removeDigests(r, values); len(r.Digests) == 0 && r.Generation == 0 && r.Identity == nil && !r.Overflow {
		tx.Delete(item.markPath())
	} else if err := state.Write(tx, item.markPath(), r, 0); err != nil {
		return err
	}
	return s.recordDismissal(call, item, "undid the leak mark of some values, with the reason", map[string]any{"incident": r.Mark.Incident, "reason": reason, "by": by})
}
