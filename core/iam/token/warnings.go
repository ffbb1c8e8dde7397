package token

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// WarnOfUnknownPolicies follows a write to an auth method, and warns if a user got a policy that
// does not exist. Vault's clients expect a response without a body, so they get no warning.
func WarnOfUnknownPolicies(tx *state.Tx, t mount.Target, call *engine.Call) {
	method := &t.Mount.Engine.Auth
	hasUsers := method.UserNames && method.Roles != nil
	if call.VaultAPI || !hasUsers || !strings.HasPrefix(t.Route.Pattern, method.Roles.Prefix) {
		return
	}
	policiesIn := func(tx *state.Tx) []string {
		l, err := method.Terms(tx.Below(t.Mount.Prefix), method.Roles.Prefix+t.Rest)
		if err != nil { // there is no such user
			return nil
		}
		return access.Lower(l.Policies)
	}
	for _, name := range access.Difference(policiesIn(tx), policiesIn(tx.View.Begin(false))) {
		if name != access.Default && tx.View.RevisionOf(access.PoliciesPrefix+name) == 0 {
			call.Warn("The policy %s does not exist; see 'conclave policy list'", name)
		}
	}
}
