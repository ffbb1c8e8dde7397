package access

import (
	"fmt"
	"slices"

	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// HasOnlyTeamRoles reports whether the caller is a person who works with teams, and so knows no
// paths and policies. That includes one whose roles have ended. It selects wording, and never
// authorizes.
func (c *Caller) HasOnlyTeamRoles(v *state.View) bool {
	if c == nil || c.Entity == nil || c.IsRoot() {
		return false
	}
	home, _ := v.In(c.Namespace)
	for _, name := range slices.Concat(c.Policies, c.IdentityPolicies()) {
		if name != Default && name != teams.InvitePolicy && !teams.IsRole(home, name) {
			return false
		}
	}
	for range home.Scan(teams.Prefix, "") {
		return true
	}
	return false
}

// Denial words a denial by the caller's policies, whose details name paths and rules. It adds the
// team role that would allow the request, and omits the details for a caller with only team roles.
// Audit records and "policy why" have them in any case.
func (s *Policies) Denial(v *state.View, by *Caller, q policy.Question, reason policy.Reason, details string) string {
	isHome := v.Namespace() == by.Namespace
	if s.MissingRole == nil || !isHome || reason != policy.NoRule && reason != policy.NotGranted {
		return details
	}
	role := s.MissingRole(v, by, policy.Question{Path: q.Path, Capability: q.Capability, Now: q.Now})
	switch isMember := by.HasOnlyTeamRoles(v); {
	case isMember && role != "":
		return role
	case isMember:
		return "your team roles do not allow this" + advice.AskAnOperator
	case role != "":
		return role + "; " + details
	}
	return details
}

// Lacks is Denial for a handler that has found a capability missing.
func (s *Policies) Lacks(v *state.View, by *Caller, q policy.Question) error {
	text := fmt.Sprintf("no policy allows %s on %q", q.Capability, q.Path)
	if by != nil {
		text = s.Denial(v, by, q, by.ACL.Decide(&q).Reason, text)
	}
	return fault.New(fault.Denied, "permission denied: %s", text)
}
