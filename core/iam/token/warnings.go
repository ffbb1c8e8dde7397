package token

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// WarnOfPolicies follows a write to an auth method. It warns if a user got a policy that does not
// exist, or if tokens keep a policy that their role or user has lost. Vault's API gets neither,
// because its clients expect a response without a body.
func (s *Store) WarnOfPolicies(tx *state.Tx, t mount.Target, call *engine.Call) {
	if call.VaultAPI {
		return
	}
	e := t.Mount.Engine
	if e.Auth.Roles == nil || e.Auth.Terms == nil || !strings.HasPrefix(t.Route.Pattern, e.Auth.Roles.Prefix) || t.Route.Issues {
		return
	}
	role := e.Auth.Roles.Prefix + t.Rest
	policiesIn := func(tx *state.Tx) []string {
		l, err := e.Auth.Terms(tx.Below(t.Mount.Prefix), role)
		if err != nil { // there is no such role
			return nil
		}
		return access.Difference(access.Lower(l.Policies), []string{access.Default, access.Root})
	}
	before, after := policiesIn(tx.View.Begin(false)), policiesIn(tx)
	for _, name := range access.Difference(after, before) {
		if e.Auth.UserNames && tx.View.RevisionOf(access.PoliciesPrefix+name) == 0 {
			call.Warn("The policy %s does not exist; see 'conclave policy list'", name)
		}
	}
	if lost := access.Difference(before, after); len(lost) > 0 {
		call.Warn("Existing tokens keep the removed policies (%s) until they expire. To revoke the tokens, run 'conclave write sys/leases/revoke-prefix/%s/%s'",
			strings.Join(lost, ", "), s.mounts.PathOf(tx.View, t.Mount.Prefix), role)
	}
}
