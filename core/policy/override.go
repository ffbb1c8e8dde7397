package policy

import (
	"slices"
	"time"
)

// OverriddenLimit returns a rule of the others that limits requests, and that a more specific rule
// of p would replace on some path. It returns nil if there is none.
func (p *Policy) OverriddenLimit(others []*Policy, now time.Time) *Rule {
	for _, other := range others {
		for _, r := range other.Rules {
			if r.Capabilities&Deny != 0 || r.limits == nil || !r.holds(now) {
				continue
			}
			for _, own := range p.Rules {
				if own.overrides(r) {
					return r
				}
			}
		}
	}
	return nil
}

func (r *Rule) overrides(other *Rule) bool {
	x, y := other.template.widest(), r.template.widest()
	return x.meets(y, r.Capabilities) && (&place{pattern: *y}).outranks(&place{pattern: *x})
}

// OverriddenDeny returns a deny of the others and the rule of p that replaces it on some path, or
// nil, if p is not a role. A rule whose own path is denied replaces nothing.
func (p *Policy) OverriddenDeny(others []*Policy, now time.Time) (deny, by *Rule) {
	var denies []*Rule
	for _, other := range others {
		for _, r := range other.Rules {
			if r.Capabilities&Deny != 0 && r.holds(now) {
				denies = append(denies, r)
			}
		}
	}
	for _, own := range p.Rules {
		i := slices.IndexFunc(denies, own.overrides)
		if i >= 0 && own.Capabilities&Deny == 0 && !slices.ContainsFunc(denies, func(r *Rule) bool { return r.Path == own.Path }) {
			return denies[i], own
		}
	}
	return nil, nil
}
