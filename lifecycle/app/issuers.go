package app

import (
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
)

// issuersPrefix begins a record for each identity of a team's app, OWNER/NAME/ENVIRONMENT/ID.
// Index.Description has entity IDs, separated by spaces.
const issuersPrefix = "core/app-issuers/"

// IdentityID returns the ID by which commands select an identity.
func IdentityID(a *conclavev1.App) string { return cmp.Or(a.IdentityId, defaultID) }

func issuersPath(a *conclavev1.App) string { return issuersPrefix + idOf(a) + "/" + IdentityID(a) }

// Issuers returns the entities that wrote an identity of a team's app, or got a credential for it.
// They may be able to act as the app after they have lost their role.
func Issuers(v *state.View, a *conclavev1.App) []string {
	if x := v.Index(issuersPath(a)); x != nil {
		return strings.Fields(x.Description)
	}
	return nil
}

func (r *request) recordIssuer(a *conclavev1.App) {
	by, known := access.CallerOf(r.ctx).Entity, Issuers(r.tx.View, a)
	if _, ofTeam := teams.Find(r.tx.View, a.Owner); !ofTeam || by == nil || a.Identity == "" || slices.Contains(known, by.ID) {
		return
	}
	r.tx.Guard(issuersPath(a))
	r.tx.Put(issuersPath(a), &engine.Record{Index: engine.Index{Description: strings.Join(append(known, by.ID), " ")}})
}

func (r *request) forgetIssuers(a *conclavev1.App) {
	if Issuers(r.tx.View, a) != nil {
		r.tx.Delete(issuersPath(a))
	}
}
