package policy

import (
	"cmp"
	"iter"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"
)

// Templates returns the templates in the rule's path, such as "identity.entity.name".
func (r *Rule) Templates() (all []string) {
	for _, part := range r.template.parts {
		if part.ref != nil {
			all = append(all, part.ref.Text)
		}
	}
	return all
}

// Restricts reports whether the rule denies, or has constraints.
func (r *Rule) Restricts() bool { return r.Capabilities&Deny != 0 || r.limits != nil }

// ConstrainsParameters reports whether the rule requires, allows or denies parameters.
func (r *Rule) ConstrainsParameters() bool { return r.limits != nil && r.limits.onParameters() }

// DeniesParameters reports whether the rule has denied_parameters.
func (r *Rule) DeniesParameters() bool { return r.limits != nil && len(r.limits.denied) > 0 }

// Covers reports whether the ACL allows all that the policy allows by itself, so that whoever has
// the ACL gives nothing away that they do not have when they give the policy to others. If not, the
// rule is one that stands in the way. The answer errs on the side of false.
func (a *ACL) Covers(p *Policy, now time.Time) (bool, *Rule) {
	if c := a.ceiling; c != nil {
		if covers, r := c.former.Covers(p, now); !covers {
			return false, r
		}
		return c.kept.Covers(p, now)
	}
	if a.all {
		return true, nil
	}
	for _, r := range p.Rules {
		if r.template.parts != nil && r.Capabilities&Deny == 0 && r.holds(now) { // says something else to others
			return false, r
		}
	}
	r := newComparison(now).restrains(a, New([]*Policy{p}, nil))
	return r == nil, r
}

// Restrains returns a rule that keeps the ACL from allowing, now or later, all that the other one
// allows; nil when there is none. The rule is one of the ACL that denies, limits or allows less
// where it is the most specific, or one of the other that nothing here allows. It errs on the side
// of a rule.
func (a *ACL) Restrains(b *ACL, now time.Time) *Rule {
	if c := a.ceiling; c != nil {
		return cmp.Or(c.kept.Restrains(b, now), c.former.Restrains(b, now))
	}
	switch {
	case a.all, a.subject == b.subject && slices.Equal(a.policies, b.policies):
		return nil
	case b.all:
		return &Rule{Path: "*"}
	}
	c := newComparison(now)
	if r := c.restrains(a, b); r != nil {
		return r
	}
	return c.later(a, b)
}

// maxCompared bounds how many pairs of rules are compared, which takes some tenths of a second. Few
// policies need a hundredth of it.
const maxCompared = 1_000_000

// comparison looks for what b allows and a does not. At any path, the most specific place of each
// decides: so it goes through the pairs of places that can both be the most specific at some path.
type comparison struct {
	a, b layer
	now  time.Time
	left int
}

func newComparison(now time.Time) *comparison { return &comparison{now: now, left: maxCompared} }

// layer has the places that decide in a part of an ACL: the ordinary ones where one of the denies
// matches, or all of them elsewhere.
type layer struct {
	places, denies []*place
	isOrdinary     bool
	index          func() *index
}

// layers indexes only the places that can meet those of an ACL, because a comparison asks about no
// other paths.
func (a *ACL) layers(near *ACL) []layer {
	of := func(part *ACL) layer {
		return layer{part.places, a.denies, part != a, sync.OnceValue(func() *index {
			return indexOf(slices.DeleteFunc(slices.Clone(part.places), func(p *place) bool { return !near.root.mayMeet(&p.pattern) }))
		})}
	}
	if a.ordinary == nil {
		return []layer{of(a)}
	}
	return []layer{of(a), of(a.ordinary)}
}

// restrains returns a rule by which a allows less than b, as their templates are now.
func (c *comparison) restrains(a, b *ACL) *Rule {
	others := b.layers(b)
	for _, c.a = range a.layers(b) {
		for _, c.b = range others {
			for _, q := range c.b.places {
				if q.ends(^Deny, c.now).IsZero() {
					continue
				}
				if r := c.lessThan(q); r != nil {
					return r
				}
			}
		}
	}
	return nil
}

// parts returns the parts of an area in which both layers can decide before some time.
func (c *comparison) parts(in area, until time.Time) []area {
	all := c.narrow(c.b, c.narrow(c.a, []area{in}))
	return slices.DeleteFunc(all, func(part area) bool {
		isHidden := func(l layer) bool { return !l.isOrdinary && deniesAll(l.denies, part, c.now, until) }
		return isHidden(c.a) || isHidden(c.b)
	})
}

// narrow keeps what the denies of an ordinary layer match.
func (c *comparison) narrow(l layer, areas []area) (parts []area) {
	if !l.isOrdinary {
		return areas
	}
	for _, deny := range l.denies {
		if deny.ends(Deny, c.now).IsZero() {
			continue
		}
		for _, x := range deny.areas() {
			for _, y := range areas {
				if both, ok := x.common(y); ok {
					parts = append(parts, both)
				}
			}
		}
	}
	return parts
}

// lessThan returns a rule by which less is allowed than by the place q of b where that one decides.
func (c *comparison) lessThan(q *place) *Rule {
	within, all := c.a.isOrdinary, q.areas() // a deny has every path of that layer
	for _, y := range all {
		for p := range c.a.index().meeting(y) {
			if c.left -= len(p.rules) * len(q.rules); c.left < 0 || !p.allows(q, ^Deny, c.now) && c.decide(p, q) {
				return p.beside(q)
			}
			within = within || !p.ends(0, c.now).Before(q.ends(0, c.now)) && (p.same(&q.pattern) || p.areas()[0].contains(all[0]))
		}
	}
	if !within {
		return q.rules[0]
	}
	return nil
}

// decide reports whether there is a path where p is the most specific place of a, and q that of b,
// and p allows less.
func (c *comparison) decide(p, q *place) bool {
	until := earlier(p.ends(0, c.now), q.ends(0, c.now))
	for _, x := range p.areas() {
		for _, y := range q.areas() {
			both, ok := x.common(y)
			if !ok {
				continue
			}
			c.left -= len(c.a.denies) + len(c.b.denies)
			for _, part := range c.parts(both, until) {
				of := c.undecided(c.a.index, p, part, until) & c.undecided(c.b.index, q, part, until)
				if of != 0 && !p.allows(q, of, c.now) {
					return true
				}
			}
		}
	}
	return false
}

// later returns a rule that denies or limits what b allows as soon as their templates stand for
// something else.
func (c *comparison) later(a, b *ACL) *Rule {
	kept, allowing, templated := map[source]bool{}, []*Rule(nil), []*Rule(nil)
	for r := range b.rules(c.now) {
		kept[r.source()] = true
		if r.Capabilities&Deny != 0 {
			continue
		}
		if allowing = append(allowing, r); r.template.parts != nil {
			templated = append(templated, r)
		}
	}
	for r := range a.rules(c.now) {
		if !r.Restricts() || kept[r.source()] {
			continue
		}
		others := templated
		if r.template.parts != nil {
			others = allowing
		}
		for _, o := range others {
			x, y := r.template.widest(), o.template.widest()
			if r.template.parts == nil && !o.yields && x.firstWild() < y.firstWild() {
				continue // whatever the template of the other stands for, that one is more specific
			}
			if c.left--; c.left < 0 || x.meets(y, o.Capabilities) {
				return r
			}
		}
	}
	return nil
}

// rules yields those that hold, as the policies write them: what the templates stand for can
// change.
func (a *ACL) rules(now time.Time) iter.Seq[*Rule] {
	return func(yield func(*Rule) bool) {
		for _, p := range a.policies {
			for _, r := range p.Rules {
				if (r.template.parts == nil || a.subject != nil) && r.holds(now) && !yield(r) {
					return
				}
			}
		}
	}
}

// undecided returns the capabilities for which a place decides somewhere in an area, and not a more
// specific one everywhere and until then.
func (c *comparison) undecided(all func() *index, p *place, in area, until time.Time) Capability {
	of := ^Deny
	if in.folder {
		of = lists | Stale
	}
	for r := range all().meeting(in) {
		if c.left--; c.left < 0 || of == 0 {
			break
		}
		if !r.outranks(p) || r.ends(0, c.now).Before(until) {
			continue
		}
		for _, a := range r.areas() {
			switch {
			case !a.contains(in):
			case a.folder:
				of &^= lists
			default:
				of = 0
			}
		}
	}
	return of
}

// allows reports whether a place allows, of some capabilities, what q allows as long as both count.
func (p *place) allows(q *place, of Capability, now time.Time) bool {
	until, free := earlier(p.ends(0, now), q.ends(0, now)), q.ends(Deny, now)
	for _, r := range q.rules {
		granted, end := r.Capabilities&of&^Deny, earlier(r.end(), until)
		if granted == 0 || !r.holds(now) || !free.Before(end) { // or denied for so long
			continue
		}
		if p.ends(Deny, now).After(free) || !p.limitsAs(q, until, now) {
			return false
		}
		for ; granted != 0; granted &= granted - 1 {
			one := granted & -granted
			gives := func(o *Rule) bool { return o.Capabilities&one != 0 && (one != Stale || o.MaxStale >= r.MaxStale) }
			if !p.has(r, end, now, gives) {
				return false
			}
		}
	}
	return true
}

// limitsAs reports whether there are no limits, or the same as those of q.
func (p *place) limitsAs(q *place, until, now time.Time) bool {
	limited := func(r *Rule) bool { return r.limits != nil && r.holds(now) }
	missing := func(p, q *place) bool {
		return slices.ContainsFunc(p.rules, func(r *Rule) bool {
			same := func(o *Rule) bool { return reflect.DeepEqual(o.limits, r.limits) }
			return limited(r) && !q.has(r, earlier(r.end(), until), now, same)
		})
	}
	return !slices.ContainsFunc(p.rules, limited) || !missing(p, q) && !missing(q, p)
}

// has reports whether one of the rules holds until then, for all secrets of another, and is as
// asked.
func (p *place) has(r *Rule, until, now time.Time, is func(*Rule) bool) bool {
	return slices.ContainsFunc(p.rules, func(o *Rule) bool {
		return is(o) && o.holds(now) && !o.end().Before(until) && (o.Environments == nil || r.Environments != nil && o.fits(r.Environments))
	})
}

// beside returns a rule that q does not have.
func (p *place) beside(q *place) *Rule {
	i := slices.IndexFunc(p.rules, func(r *Rule) bool {
		return !slices.ContainsFunc(q.rules, func(o *Rule) bool { return o.source() == r.source() })
	})
	return p.rules[max(i, 0)]
}

// source is where a rule stands. It is the same if the text was read twice.
type source struct {
	policy, path string
	line         int
}

func (r *Rule) source() source { return source{r.Policy, r.Path, r.Line} }

// ends returns when the last of the rules ends that hold and allow one of the capabilities, or of
// all if none is named. It is zero if there is none.
func (p *place) ends(of Capability, now time.Time) (last time.Time) {
	for _, r := range p.rules {
		if end := r.end(); r.holds(now) && (of == 0 || r.Capabilities&of != 0) && end.After(last) {
			last = end
		}
	}
	return last
}

// never comes after all times that a policy can name.
var never = time.Unix(1<<40, 0)

func (r *Rule) end() time.Time {
	if r.Expires.IsZero() {
		return never
	}
	return r.Expires
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// widest fits all that the path can stand for. Of one with templates only the beginning is sure.
func (t *template) widest() *pattern {
	if t.parts == nil {
		return &t.fixed
	}
	begin, _, _ := strings.Cut(t.parts[0].text, "+")
	return &pattern{path: begin, open: true}
}
