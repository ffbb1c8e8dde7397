package policy

import (
	"slices"
	"strings"
)

// MarkImported says that the policy was written for Vault. Call it before the policy is shared.
func (p *Policy) MarkImported() {
	p.Imported = true
	for _, r := range p.Rules {
		r.imported = true
	}
}

// HasImported reports whether any of the rules was written for Vault.
func (a *ACL) HasImported() bool { return a.imported }

// LimitedToVault reports whether a capability depends on imported rules, and so must disclose no
// more than it did in Vault. A rule is exempt if it names Question.Added, or if the caller could
// add such a rule to its policy. See docs/internals/design/access.md#imported-policies.
func (a *ACL) LimitedToVault(q *Question) bool {
	if !a.imported {
		return false
	}
	var limited, exempt Capability
	for _, r := range a.Governing(q) {
		switch {
		case !r.holds(q.Now) || !r.fits(q.Environments):
		case !r.imported, r.names(q.Added),
			a.Decide(&Question{Path: "sys/policies/acl/" + r.Policy, Capability: Update, Now: q.Now, Parameters: Setting("", "policy")}).Allowed:
			exempt |= r.Capabilities
		default:
			limited |= r.Capabilities
		}
	}
	return q.Capability&limited&^exempt != 0
}

func (r *Rule) names(segment string) bool {
	return segment != "" && slices.Contains(strings.Split(strings.TrimSuffix(r.Path, "*"), "/"), segment)
}
