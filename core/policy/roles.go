package policy

import (
	"slices"
	"time"
)

// MarkRole says that the policy is a team role, which grants nothing where a deny matches, however
// broad the deny is. Call it before the policy is used.
func (p *Policy) MarkRole() {
	p.Role = true
	for _, r := range p.Rules {
		r.yields = r.Capabilities&Deny == 0
	}
}

func (p *place) hasRole() bool {
	return slices.ContainsFunc(p.rules, func(r *Rule) bool { return r.yields })
}

func (p *place) hasDeny() bool {
	return slices.ContainsFunc(p.rules, func(r *Rule) bool { return r.Capabilities&Deny != 0 })
}

// withoutRoles can return a place that has no rules.
func (p *place) withoutRoles() *place {
	if !p.hasRole() {
		return p
	}
	rest := &place{pattern: p.pattern}
	for _, r := range p.rules {
		if !r.yields {
			rest.add(r)
		}
	}
	return rest
}

// addOrdinary sets ACL.ordinary and ACL.denies. It must precede addHidden, which copies ordinary
// rules to the places of roles.
func (a *ACL) addOrdinary() {
	if !slices.ContainsFunc(a.places, (*place).hasRole) || !slices.ContainsFunc(a.places, (*place).hasDeny) {
		return
	}
	a.ordinary = new(ACL)
	for _, p := range a.places {
		if p = p.withoutRoles(); len(p.rules) == 0 {
			continue
		}
		*a.ordinary.root.reach(p.pattern) = p
		a.ordinary.places = append(a.ordinary.places, p)
		if p.hasDeny() {
			a.denies = append(a.denies, p)
		}
	}
}

// denyOverRoles returns the place whose deny keeps the roles from applying to a question, or nil.
func (a *ACL) denyOverRoles(q *Question) *place {
	if a.ordinary == nil {
		return nil
	}
	p, _ := a.ordinary.find(q, Deny)
	return p
}

// deniesAll reports whether one of the places denies a whole area, at least until some time.
func deniesAll(places []*place, in area, now, until time.Time) bool {
	covers := func(a area) bool { return (in.folder || !a.folder) && a.contains(in) }
	return slices.ContainsFunc(places, func(p *place) bool {
		end := p.ends(Deny, now)
		return !end.IsZero() && !end.Before(until) && slices.ContainsFunc(p.areas(), covers)
	})
}

// remainder returns a place without its roles if a deny matches all of its paths.
func (a *ACL) remainder(p *place, now time.Time) *place {
	if a.ordinary == nil || !p.hasRole() {
		return p
	}
	in := p.areas()[0]
	allowed, _ := p.at(now, nil)
	in.folder = allowed&^lists == 0
	if deniesAll(a.denies, in, now, now) {
		return p.withoutRoles()
	}
	return p
}
