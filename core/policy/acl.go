package policy

import (
	"slices"
	"time"
)

// ACL is what an identity may do.
type ACL struct {
	all  bool
	root node
	// pinned says that some rules are for secrets of some environments alone.
	pinned bool
	// controlled says that some rules have a control_group.
	controlled bool
	imported   bool
	denying    bool
	// places has every path with rules, for explanations and lists.
	places []*place
	// ordinary has the rules that are not grants of team roles. It decides wherever one of its
	// denies matches. Both are nil unless there are roles and denies.
	ordinary *ACL
	denies   []*place
	// idle are rules without effect, because the subject lacks what their templates ask for.
	idle []idle
	// policies and subject are what it was made of. Without a subject, templates can never speak of
	// the identity.
	policies []*Policy
	subject  *Subject
	// ceiling is set by Within.
	ceiling *ceiling
	// Absent are names of policies that the identity has and that do not exist, for explanations.
	Absent []string
}

type idle struct {
	rule     *Rule
	template string
}

// place is where rules with one and the same path come together. They allow the union of their
// capabilities.
type place struct {
	pattern
	rules []*Rule
	// simple is what those of the rules allow that have no limits, no end and no environments. The
	// others are special.
	simple  Capability
	special []*Rule
}

// New returns what the policies allow together. The subject is nil for an identity without an
// entity.
func New(policies []*Policy, s *Subject) *ACL {
	a := &ACL{policies: policies, subject: s}
	for _, p := range policies {
		for _, r := range p.Rules {
			a.add(r, s)
		}
	}
	a.addOrdinary()
	a.addHidden()
	return a
}

// Root returns an ACL that allows everything. It is for the root token; no policy gives it,
// whatever its name.
func Root() *ACL { return &ACL{all: true} }

func (a *ACL) add(r *Rule, s *Subject) {
	pattern, bad := r.template.fixed, (*unfit)(nil)
	if r.template.parts != nil {
		pattern, bad = r.template.render(s)
	}
	switch {
	case bad != nil && bad.missing:
		a.idle = append(a.idle, idle{r, bad.template})
		return
	case bad != nil:
		// To leave the rule out could widen what others allow here, so it denies what it names,
		// taken literally.
		r = &Rule{Policy: r.Policy, Line: r.Line, Path: r.Path, Expires: r.Expires, Capabilities: Deny, template: r.template, unsafe: bad.template}
	}
	at := a.root.reach(pattern)
	if *at == nil {
		*at = &place{pattern: pattern}
		a.places = append(a.places, *at)
	}
	a.addAt(*at, r)
}

func (a *ACL) addAt(p *place, r *Rule) {
	a.pinned = a.pinned || r.Environments != nil
	a.imported = a.imported || r.imported
	a.controlled = a.controlled || r.Controlled()
	a.denying = a.denying || r.Capabilities&Deny != 0
	p.add(r)
}

func (p *place) add(r *Rule) {
	p.rules = append(p.rules, r)
	if r.limits == nil && r.Expires.IsZero() && r.Environments == nil {
		p.simple |= r.Capabilities
	} else {
		p.special = append(p.special, r)
	}
}

// Expirations returns the times at which rules expire.
func (a *ACL) Expirations() (times []time.Time) {
	if c := a.ceiling; c != nil {
		return append(c.kept.Expirations(), c.former.Expirations()...)
	}
	for _, p := range a.places {
		for _, r := range p.special {
			if !r.Expires.IsZero() {
				times = append(times, r.Expires)
			}
		}
	}
	return times
}

// Distinguishes reports whether a rule could match some paths with the prefix, but not all.
func (a *ACL) Distinguishes(prefix string) bool {
	return a.root.distinguishes(prefix) || a.ceiling != nil && a.ceiling.former.Distinguishes(prefix)
}

// holds reports whether the rule still counts. When nobody has said the time, only what never ends
// does.
func (r *Rule) holds(now time.Time) bool {
	return r.Expires.IsZero() || !now.IsZero() && now.Before(r.Expires)
}

// fits reports whether the rule is for secrets of all these environments. A call that moves a
// secret from one to another is about both.
func (r *Rule) fits(environments []string) bool {
	if r.Environments == nil {
		return true
	}
	for _, e := range environments {
		if !slices.Contains(r.Environments, e) {
			return false
		}
	}
	return true
}

// at returns what is allowed, or false when all rules have expired. Rules for other environments
// allow nothing, and yet stand in the way of more general ones.
func (p *place) at(now time.Time, environments []string) (c Capability, ok bool) {
	c, ok = p.simple, len(p.special) < len(p.rules)
	for _, r := range p.special {
		if !r.holds(now) {
			continue
		}
		ok = true
		if r.fits(environments) {
			c |= r.Capabilities
		}
	}
	return c, ok
}

// terms returns the limits that count for a question.
func (p *place) terms(q *Question) terms {
	var t terms
	for _, r := range p.special {
		if r.limits != nil && r.holds(q.Now) && r.fits(q.Environments) {
			t = append(t, r.limits)
		}
	}
	return t
}

// outranks is the order that Vault documents for patterns that fit the same path. One without
// wildcards comes before all others.
func (p *place) outranks(q *place) bool {
	switch {
	case p.firstWild() != q.firstWild():
		return p.firstWild() > q.firstWild()
	case p.open != q.open:
		return q.open
	case len(p.wild) != len(q.wild):
		return len(p.wild) < len(q.wild)
	case len(p.path) != len(q.path):
		return len(p.path) > len(q.path)
	}
	return p.path > q.path
}

func (p *pattern) firstWild() int {
	switch {
	case len(p.wild) > 0:
		return p.wild[0]
	case p.open:
		return len(p.path)
	}
	return int(^uint(0) >> 1)
}
