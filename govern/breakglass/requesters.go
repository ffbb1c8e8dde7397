package breakglass

import (
	"maps"
	"path"
	"slices"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

// ACME accounts and EAB keys obtain certificates without a token. An order treats them like child
// tokens of the caller who created the EAB key.

// findRequesters searches all namespaces, because a selected caller can sponsor one anywhere.
func (f *search) findRequesters(in *space) error {
	if !f.scope.Covers(in.View) && !f.scope.NamesCallers() {
		return nil
	}
	for _, at := range slices.Sorted(maps.Keys(in.mounts)) {
		m := in.mounts[at]
		issuance := issuanceOf(m)
		if issuance == nil || issuance.Requesters == nil {
			continue
		}
		for r, err := range issuance.Requesters(m.Call(in.Begin(false), f.now)) {
			if err != nil {
				f.omit(whyUnreadable, in, kindRequester, at, fault.From(err).Msg)
			} else if err := f.sortRequester(in, m.Prefix+r.Record, at+"/"+r.Path, r); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *search) sortRequester(in *space, record, shown string, r *engine.Requester) (err error) {
	hit, reason := f.scope.Whole(), whyNotSelected
	if f.scope.NamesCallers() {
		if hit, err = f.isHolder(r.Sponsor); err != nil {
			return err
		}
	}
	if hit { // its certificates are selected even if it has ended
		f.ids[r.ID], reason = true, whyNoAction
	}
	switch {
	case r.Ended:
	case hit && f.has(order.Revoke, order.Disable, order.Quarantine):
		f.add(in, kindRequester, record, shown, r.Sponsor.Name)
	case f.scope.Covers(in.View):
		f.spared[r.ID] = path.Join(in.path, shown)
		f.omit(reason, in, kindRequester, shown, "")
	}
	return nil
}

func (s *Store) endRequester(e *entry, tx *state.Tx, t *target) error {
	prefix, record := splitRecord(t.Record)
	m := s.Mounts.ByPrefix(tx.View, prefix)
	if m == nil {
		return nil
	}
	return issuanceOf(m).EndRequester(m.Call(tx, e.now), record)
}
