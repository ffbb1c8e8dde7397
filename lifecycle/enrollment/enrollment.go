// Package enrollment gives servers without a platform identity a client certificate in exchange for
// a one-time token, and renews it.
//
// A renewal is not a new caller. It extends the record of the first certificate, so leases, tokens,
// shares, revocations and break-glass orders apply to it unchanged
// (docs/internals/design/access.md#certificate-renewal).
package enrollment

import (
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// Store enrolls servers. Make it with New.
type Store struct {
	host      domain.Host
	authority *authority.Store
	orders    *cutoff.Gate
	metrics
}

// New returns a store.
func New(host domain.Host, a *authority.Store, orders *cutoff.Gate) *Store {
	return &Store{host, a, orders, newMetrics()}
}

// Domain returns the routes, records and job of enrollment.
func (s *Store) Domain() domain.Domain {
	enroll := engine.Handle(engine.Write, "enrollment/enroll", "exchange an enrollment token for a client certificate", s.enroll).Issuing()
	// Bearer subjects the route to break-glass orders and to the hold after a restore.
	enroll.Anonymous, enroll.Vault.Bearer, enroll.RootNamespace = true, true, true
	// These need no policy, so that no edit of a policy can lock a server out a month later.
	own := []engine.Route{
		engine.Handle(engine.Read, "enrollment/self", "read the caller's enrolled certificate, and whether its renewal is due", s.readSelf),
		engine.Handle(engine.Write, "enrollment/renew", "renew the caller's enrolled certificate", s.renew).Issuing().Freeing().WithAccess(impact.Neutral),
		engine.Handle(engine.Write, "enrollment/revoke-self", "revoke the caller's enrolled certificate and its renewals", revokeSelf).
			WithAccess(impact.Withdraws),
	}
	for i := range own {
		own[i].Open, own[i].RootNamespace = true, true
	}
	return domain.Domain{
		Metrics: s,
		Records: engine.Declare(engine.RestoreNever, TokensPrefix+"*", access.RenewalsPrefix+"*", fencesPrefix+"*", noticesPrefix+"*"),
		Jobs:    []cluster.Job{{Name: "certificate-expiry", Run: s.announceExpiry}},
		Sys: engine.Administering(impact.Grants, append(append(own, enroll), domain.ForOperators(
			engine.Handle(engine.Write, "enrollment/tokens", "create a one-time enrollment token", s.createToken).Issuing().
				Assigning(engine.Assignment{Field: "policies", Sudo: true}),
			engine.Handle(engine.Read, "enrollment/tokens", "list unused enrollment tokens", listTokens),
			engine.Handle(engine.Delete, "enrollment/tokens/{id}", "revoke an unused enrollment token", revokeToken).Withdrawing(),
		)...)...),
	}
}
