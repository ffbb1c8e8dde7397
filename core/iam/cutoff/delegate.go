package cutoff

import (
	"slices"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

var errNoDelegation = fault.New(fault.Denied, "permission denied: an emergency access token cannot pass its access on")

// AdmitDelegation refuses a caller who would pass their access on to an identity that orders do not
// connect with them. That identity would escape their quarantine, or outlast their emergency
// access.
func (g *Gate) AdmitDelegation(c Call) error {
	if accessOf(c.Caller) != "" {
		return errNoDelegation
	}
	t, err := g.table(c.View)
	if err != nil || !t.concerns(c.Caller) {
		return err
	}
	j, err := g.judgementOf(t, c)
	if err != nil {
		return err
	}
	for i, cut := range t.Cutoffs {
		if s := t.scopes[i]; slices.Contains(cut.Actions, order.Quarantine) && j.names(cut, s) {
			return refusal(cut)
		}
	}
	return nil
}
