package access

import (
	"cmp"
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
	lacksRule := reason == policy.NoRule || reason == policy.NotGranted
	if s.MissingRole == nil || !isHome || !lacksRule {
		return details
	}
	q = policy.Question{Path: q.Path, Capability: q.Capability, Now: q.Now}
	if by.HasOnlyTeamRoles(v) {
		return s.MemberDenial(v, by, q)
	}
	if role := s.MissingRole(v, by, q); role != "" {
		return role + "; " + details
	}
	return details
}

// MemberDenial is Denial for a caller who is known to have only team roles, and no rule for a
// request.
func (s *Policies) MemberDenial(v *state.View, by *Caller, q policy.Question) string {
	return cmp.Or(s.MissingRole(v, by, q), "your team roles do not allow this"+advice.AskAnOperator)
}

// Lacks is Denial for a handler that has found a capability missing.
func (s *Policies) Lacks(v *state.View, by *Caller, q policy.Question) error {
	text := fmt.Sprintf("no policy allows %s on %q", q.Capability, q.Path)
	if by != nil {
		text = s.Denial(v, by, q, by.ACL.Decide(&q).Reason, text)
	}
	return fault.New(fault.Denied, "permission denied: %s", text)
}
