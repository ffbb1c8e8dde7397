package app

import (
	"cmp"
	"context"
	"slices"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/engine"
)

// RemoveReviewed takes policies from the role of an app's identity, and removes an identity that
// loses all. The sign-off of the review is the authorization. It reports false for other roles, for
// edited ones, and for an identity that would keep only added policies, which no app can have.
func (s *Store) RemoveReviewed(ctx context.Context, call *engine.Call, role string, policies []string) (bool, error) {
	r := s.newRequest(ctx, call, false)
	stored, err := r.loadByRole(role)
	if stored == nil {
		return false, err
	}
	a := stored.App
	switch _, edited, err := r.edited(a); {
	case err != nil || edited:
		return false, err
	case len(access.Difference(policiesOf(a), policies)) == 0:
		call.RepeatAs(engine.Delete, "/sys/apps/"+idOf(a)+"/identities/"+IdentityID(a))
		return true, cmp.Or(r.revokeCredentials(a), r.saveWithout(a))
	case slices.Contains(policies, policyName(a)), a.Identity == serviceToken:
		return false, nil
	}
	m, name := r.mounts.Of(r.tx.View, role)
	for _, removed := range policies {
		if err := m.Engine.Auth.Roles.Detach(r.tx.Below(m.Prefix), name, removed); err != nil {
			return false, err
		}
	}
	r.tokens.EndDeleted(r.tx, call.Now, role)
	digest, err := r.roleDigest(a)
	a.Policies, stored.RoleDigest = access.Difference(a.Policies, policies), digest
	return true, cmp.Or(err, r.save())
}
