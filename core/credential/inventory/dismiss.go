package inventory

import (
	"cmp"
	"context"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var errNotMarked error = fault.New(fault.NotFound, "no credential at this path is marked as compromised; see 'conclave inventory --compromised'")

// dismiss is for a false alarm, or a value that was revoked and needs no successor.
func (s *Store) dismiss(ctx context.Context, call *engine.Call, in *conclavev1.DismissRequest) (*conclavev1.RotationEmpty, error) {
	if err := CheckReason(in.Reason); err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	item, err := s.Find(tx, call.Now, call.Path)
	if err != nil || item == nil {
		return nil, cmp.Or(err, errNotMarked)
	}
	r, err := state.Read(tx, item.markPath(), new(peerv1.CompromiseRecord))
	if err != nil || r.Mark == nil {
		return nil, cmp.Or(err, errNotMarked)
	}
	referenced, err := s.Referenced(tx, call.Now, item)
	if err != nil || item.Compromised == nil && len(leakedFields(r, referenced)) == 0 {
		return nil, cmp.Or(err, errNotMarked)
	}
	event := map[string]any{"incident": r.Mark.Incident, "reason": in.Reason, "by": access.CallerOf(ctx).Name}
	detail, names := "dismissed the compromised mark", slices.Clone(in.Fields)
	if in.Field != "" {
		names = append(names, in.Field)
	}
	if names = access.Sorted(names); len(names) == 0 {
		tx.Delete(item.markPath())
	} else {
		fields, err := item.fields(tx, call.Now)
		if err != nil {
			return nil, err
		}
		if err := item.dismissFields(tx, r, append(fields, referenced...), names); err != nil {
			return nil, err
		}
		event["field"] = strings.Join(names, ",")
		call.Audit("dismissed_field", strings.Join(names, ","))
		if len(names) == 1 {
			detail += " of one field, with the reason"
		} else {
			detail += " of several fields, with the reason"
		}
	}
	call.Audit("dismissal_reason", in.Reason)
	return new(conclavev1.RotationEmpty), s.recordDismissal(call, item, detail, event)
}

// dismissFields removes the values of the named fields from the mark.
func (item *Item) dismissFields(tx *state.Tx, r *peerv1.CompromiseRecord, fields []engine.Field, names []string) error {
	if !tracksFields(r) {
		return fault.New(fault.Precondition, "this mark does not track fields, because it predates storage format 4 or is not on a KV secret; "+
			"dismiss the whole mark, or replace the value")
	}
	leaked := leakedFields(r, fields)
	if slices.ContainsFunc(names, func(name string) bool { return name == "" || !slices.Contains(leaked, name) }) {
		return fault.New(fault.NotFound, "the secret has no field with this name and a compromised value; check each name, which is case-sensitive")
	}
	var values, others [][]byte
	for _, f := range fields {
		if slices.Contains(names, f.Name) {
			values = append(append(values, f.Secret...), f.Public...)
		} else {
			others = append(others, f.Secret...)
		}
	}
	if dismissed := digestsOf(r, values); slices.ContainsFunc(others, func(value []byte) bool { return dismissed[digestOf(r, value)] }) {
		return fault.New(fault.Precondition, "another field has the same value; dismiss both together, or replace that field and try again")
	}
	if removeDigests(r, values); item.Class == conclavev1.Class_CLASS_VARIABLES {
		r.Identity, r.Generation = nil, 0 // a dismissed value would hold the set's generation forever
	}
	return state.Write(tx, item.markPath(), r, 0)
}

// recordDismissal takes an event with a reason.
func (s *Store) recordDismissal(call *engine.Call, item *Item, detail string, event map[string]any) error {
	tx := state.Whole(call.Tx)
	entry := &journal.Entry{Object: item.Path, By: call.Author(), Detail: detail + ": " + event["reason"].(string)}
	if err := journal.Add(tx, call.Now, journal.DismissedMark, entry); err != nil {
		return err
	}
	event["path"], event["owner"], event["environment"] = item.Path, item.Owner, item.Environment
	return s.announce(tx, call.Now, "secret.dismissed", event)
}
