package core

import (
	"net/netip"

	"github.com/conclave-secrets/conclave/core/cutoff"
	"github.com/conclave-secrets/conclave/engine"
)

// Holder implements engine.Identity.
func (a *attempt) Holder() engine.Holder {
	h := cutoff.HolderOf(a.tx.Root(), a.call.identity)
	if at, err := netip.ParseAddrPort(a.call.request.Remote); err == nil {
		h.Address = at.Addr().Unmap()
	}
	return h
}

// Value implements engine.Identity.
func (a *attempt) Value(r engine.Reference) string {
	if id := a.call.identity; id != nil && id.Entity != nil {
		return id.Entity.Subject.Value(&r)
	}
	return ""
}
