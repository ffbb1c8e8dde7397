package team

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func denied(format string, args ...any) error {
	return fault.New(fault.Denied, "permission denied: "+format, args...)
}

// mayWrite ignores rules that allow only some values of the fields.
func (r *request) mayWrite(capability policy.Capability, path string, fields ...string) bool {
	q := &policy.Question{Path: r.from + path, Capability: capability, Now: r.call.Now, Parameters: policy.Setting("\x00", fields...)}
	return r.by.ACL.Decide(q).Allowed
}

// isOperator reports whether the caller could write the role's group directly, and so gains nothing
// by these routes.
func (r *request) isOperator(x role) bool {
	return r.mayWrite(policy.Update|policy.Sudo, "identity/group/name/"+x.name, "policies", "member_entity_ids", "member_group_ids")
}

// permitRoles authorizes creating or deleting the roles of a team.
func (r *request) permitRoles(t *team) error {
	for _, x := range t.roles(t.Environments...) {
		if !r.isOperator(x) || !r.mayWrite(policy.Update, "sys/policies/acl/"+x.name, "policy") {
			return denied("creating or deleting a team requires update on sys/policies/acl/%s, and update and sudo on identity/group/name/%[1]s", x.name)
		}
	}
	return nil
}

// permitChange authorizes a change of a role's members. A generated role has no deny rule, so
// leaving it needs no sudo.
func (r *request) permitChange(x role) error {
	if r.isOperator(x) {
		return nil
	}
	if why, err := r.edited(x); err != nil || why != "" {
		return cmp.Or(err, denied("only an operator can change the members of %s, because %s", x.name, why))
	}
	return r.Policies.Permit(r.ctx, r.tx, r.call.Now, access.Change{Speaks: r.groups.Group(x.Group).Templates})
}

// permitGrant verifies that the caller holds all of a role, and that the role only adds to the
// member's access.
func (r *request) permitGrant(t *team, x role, m *member) error {
	text, _ := r.storedText(x) // storedPolicy has the error
	granted, err := r.storedPolicy(x)
	if err = cmp.Or(cutoff.AdmitDelegation(r.by), err); err != nil {
		return err
	}
	fromCaller, err := policy.Parse(x.name, []byte(strings.ReplaceAll(text, `path "`, `path "`+r.from)))
	if err != nil {
		return err
	}
	if covers, rule := r.by.ACL.Covers(fromCaller, r.call.Now); !covers && !r.isOperator(x) {
		return denied("you cannot grant %s in %s, because you have less access to %q; ask an operator", x.level, x.environment, rule.Path)
	}
	return r.checkPrecedence(t, x, granted, m)
}

// checkPrecedence rejects rules that conflict with the member's policies. An operator gets a
// warning instead.
func (r *request) checkPrecedence(t *team, x role, granted *policy.Policy, m *member) (err error) {
	if m.held == nil {
		if m.held, err = r.holdingsOf(m); err != nil {
			return err
		}
	}
	conflict, err := r.conflict(t, granted, m.held)
	switch {
	case conflict == "":
		return err
	case r.by == nil || !r.isOperator(x):
		return denied("for %s, the role %s would take precedence over %s; ask an operator", m.name, x.name, conflict)
	}
	r.call.Warn("The role %s takes precedence over %s", x.name, conflict)
	return nil
}

func errIncomplete(x role) error {
	return fault.New(fault.Precondition, "the policy or group %s was deleted; an operator can restore it by repeating 'conclave team create'", x.name)
}

// conflict describes a grant or restriction of the member that the more specific rules of a role
// would replace, or returns "".
func (r *request) conflict(t *team, granted *policy.Policy, held *holdings) (string, error) {
	all, err := r.otherPolicies(t, slices.Concat(held.certain, held.possible))
	if err != nil {
		return "", err
	}
	all = granted.Interacting(all)
	if rule := granted.OverriddenLimit(all, r.call.Now); rule != nil {
		return fmt.Sprintf("the restriction of %q in the policy %s, which can apply to the member", rule.Path, rule.Policy), nil
	}
	for _, p := range all {
		if !slices.Contains(held.certain, p.Name) {
			continue
		}
		both := policy.New([]*policy.Policy{p, granted}, held.subject)
		if both.Restrains(policy.New([]*policy.Policy{p}, held.subject), r.call.Now) != nil {
			return fmt.Sprintf("the member's policy %s, which allows more", p.Name), nil
		}
		if covers, rule := both.Covers(granted, r.call.Now); !covers {
			r.call.Warn("The rule for %q in the member's policy %s limits the role %s", rule.Path, p.Name, granted.Name)
		}
	}
	return "", nil
}

// otherPolicies omits the roles of a team.
func (r *request) otherPolicies(t *team, names []string) ([]*policy.Policy, error) {
	return r.Policies.Parsed(r.tx.View, slices.DeleteFunc(access.Sorted(access.Lower(names)), func(name string) bool {
		return name == access.Root || strings.HasPrefix(name, "team."+t.name+".") && teams.IsRole(r.tx.View, name)
	}))
}
