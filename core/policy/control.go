package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Factor is one condition of a rule's control_group: approvals by members of some groups.
type Factor struct {
	Name                 string
	GroupNames, GroupIDs []string
	Approvals            int
	// Controlled are the capabilities that need the approvals.
	Controlled Capability
	// TTL is that of the control group, or 0.
	TTL time.Duration
}

const (
	// MaxApprovals is the most approvals that a factor can require.
	MaxApprovals = 16
	maxFactors   = 16
	maxGroups    = 64
)

// isBreakGlass reports whether a path plans or runs break-glass orders. Those have their own
// approvers, and never wait for others.
func isBreakGlass(path string) bool {
	return strings.HasPrefix(path, "sys/breakglass/orders") || path == "sys/breakglass/plan"
}

// Controls returns the factors that a request needs, from all rules with the most specific path.
func (a *ACL) Controls(q *Question) []*Factor {
	if c := a.ceiling; c != nil {
		return c.controls(q)
	}
	if !a.controlled {
		return nil
	}
	p, _ := a.find(q, 0)
	return p.controls(q)
}

func (p *place) controls(q *Question) (factors []*Factor) {
	if p == nil || isBreakGlass(q.Path) {
		return nil
	}
	for _, r := range p.special {
		if !r.Controlled() || !r.holds(q.Now) || !r.touches(q.Environments) {
			continue
		}
		for _, f := range r.limits.factors {
			if f.Controlled&q.Capability != 0 {
				factors = append(factors, f)
			}
		}
	}
	return factors
}

// touches is fits for any one of the environments, so that moving a secret out of a controlled
// environment is controlled too.
func (r *Rule) touches(environments []string) bool {
	return r.fits(environments) || slices.ContainsFunc(environments, func(e string) bool { return slices.Contains(r.Environments, e) })
}

// NeedsApproval reports whether a question needs a factor that the approved request, which may be
// nil, has not met.
func (a *ACL) NeedsApproval(q, approved *Question) bool {
	var met []*Factor
	if approved != nil && (approved.Path == q.Path || strings.HasPrefix(approved.Path, q.Path+"/")) {
		met = a.Controls(approved)
	}
	return slices.ContainsFunc(a.Controls(q), func(f *Factor) bool { return !slices.Contains(met, f) })
}

// Controlled reports whether the rule has a control_group.
func (r *Rule) Controlled() bool { return r.limits != nil && len(r.limits.factors) > 0 }

// ApproverGroups returns the names and IDs of the groups in a rule that is Controlled.
func (r *Rule) ApproverGroups() (groups []string) {
	for _, f := range r.limits.factors {
		groups = slices.Concat(groups, f.GroupNames, f.GroupIDs)
	}
	return groups
}

func (f *Factor) String() string {
	return fmt.Sprintf("%d of the group %s", f.Approvals, strings.Join(slices.Concat(f.GroupNames, f.GroupIDs), " or "))
}

func describeFactors(factors []*Factor) string {
	var all []string
	for _, f := range factors {
		all = append(all, f.String())
	}
	return strings.Join(all, ", and ")
}

// block returns the attributes of a block. Only factors can repeat.
func (r *reader) block(it item) (attributes []item) {
	seen := map[string]bool{}
	for _, o := range r.objects(it) {
		for _, a := range o.items {
			if seen[a.key] && a.key != "factor" {
				r.mistake(a.line, "%q is set twice in %q; merge the two", a.key, it.key)
			}
			seen[a.key], attributes = true, append(attributes, a)
		}
	}
	return attributes
}

// controlGroup reads the control_group of a rule whose capabilities are known.
func (r *reader) controlGroup(rule *Rule, group item) (factors []*Factor) {
	var ttl time.Duration
	controlled := ^Deny
	for _, a := range r.block(group) {
		switch a.key {
		case "ttl", "max_ttl":
			ttl = r.duration(a)
		case "controlled_capabilities":
			controlled = r.controlled(rule, a)
		case "factor":
			for _, o := range r.objects(a) {
				for _, named := range o.items {
					factors = append(factors, r.factor(rule, named))
				}
			}
		default:
			r.mistake(a.line, "unknown key %q in control_group", a.key)
		}
	}
	if len(factors) == 0 || len(factors) > maxFactors {
		r.mistake(group.line, `control_group needs 1 to %d factors: factor "NAME" { identity { ... } }`, maxFactors)
	}
	for _, f := range factors {
		f.TTL, f.Controlled = ttl, cmp.Or(f.Controlled, controlled)
	}
	if strings.HasPrefix(rule.Path, "sys/breakglass") {
		r.policy.Warnings = append(r.policy.Warnings, Warning{group.line, "control_group does not apply to break-glass orders, which have their own approvers"})
	}
	return factors
}

func (r *reader) factor(rule *Rule, named item) *Factor {
	f := &Factor{Name: named.key}
	for _, a := range r.block(named) {
		switch a.key {
		case "controlled_capabilities":
			f.Controlled = r.controlled(rule, a)
		case "identity":
			r.approvers(f, a)
		default:
			r.mistake(a.line, "unknown key %q in a factor", a.key)
		}
	}
	if groups := len(f.GroupNames) + len(f.GroupIDs); groups == 0 || groups > maxGroups || f.Approvals < 1 || f.Approvals > MaxApprovals {
		r.mistake(named.line, "a factor needs an identity block with 1 to %d group_names or group_ids, and 1 to %d approvals", maxGroups, MaxApprovals)
	}
	return f
}

func (r *reader) approvers(f *Factor, identity item) {
	for _, a := range r.block(identity) {
		switch a.key {
		case "group_names":
			f.GroupNames = r.texts(a)
		case "group_ids":
			f.GroupIDs = r.texts(a)
		case "approvals":
			f.Approvals, _ = strconv.Atoi(a.value.text) // factor rejects 0
		case "self_authorization":
			if a.value.text != "false" {
				r.mistake(a.line, "self_authorization is not supported: requesters never approve their own requests")
			}
		default:
			r.mistake(a.line, "unknown key %q in the identity of a factor", a.key)
		}
	}
}

// controlled reads controlled_capabilities. An empty list means all, as in Vault.
func (r *reader) controlled(rule *Rule, a item) (all Capability) {
	for _, word := range r.texts(a) {
		c := ParseCapability(word)
		if word == "write" {
			c = Create | Update | Patch
		}
		if c&rule.Capabilities == 0 {
			r.mistake(a.line, "controlled_capabilities has %q, which is not among the capabilities of the rule", word)
		}
		all |= c
	}
	return cmp.Or(all, ^Deny)
}
