package policy

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// ceiling belongs to the ACL of an identity that has lost policies. Those can have denied, limited
// or hidden what the others allow, so a request needs the consent of both ACLs.
type ceiling struct{ kept, former *ACL }

// Within returns an ACL that allows only what both a and former allow. Both come from New.
func (a *ACL) Within(former *ACL) *ACL {
	both := *a
	both.ceiling = &ceiling{a, former}
	return &both
}

// Lost returns the policy that allowed a request until the identity lost it, or "".
func (a *ACL) Lost(q *Question) string {
	if a.ceiling == nil {
		return ""
	}
	d := a.ceiling.former.Decide(q)
	if !d.Allowed || a.ceiling.kept.Decide(q).Allowed {
		return ""
	}
	return d.Policy
}

// strictness orders decisions by what could still let the request through.
func (d Decision) strictness() int {
	switch {
	case d.Allowed:
		return 0
	case d.Possible():
		return 1
	case d.Reason == Denied, d.Reason == UnsafeTemplate:
		return 3
	}
	return 2
}

func (c *ceiling) decide(q *Question) Decision {
	kept, former := c.kept.Decide(q), c.former.Decide(q)
	switch {
	case former.strictness() > kept.strictness():
		return former
	case former.Reason.isLimit() && !kept.Possible():
		kept.Reason = Denied // a share supplements a missing rule, and would evade the limit
	case kept.Limit == 0 || former.Limit != 0 && former.Limit < kept.Limit:
		kept.Limit = former.Limit
	}
	return kept
}

func (c *ceiling) explain(q *Question, rules int) string {
	order := cmp.Compare(c.former.Decide(q).strictness(), c.kept.Decide(q).strictness())
	if order == 0 && q.Capability&Stale != 0 {
		order = cmp.Compare(c.kept.Staleness(q), c.former.Staleness(q))
	}
	if order > 0 {
		return c.former.explain(q, rules) + "; a token stays restricted by a policy that it has lost, so log in again"
	}
	return c.kept.explain(q, rules)
}

// choose is for the functions that select which of several questions decides a request.
func (c *ceiling) choose(of func(*ACL) Question) Question {
	kept, former := of(c.kept), of(c.former)
	if c.former.Decide(&former).strictness() > c.kept.Decide(&kept).strictness() {
		return former
	}
	return kept
}

func (c *ceiling) controls(q *Question) []*Factor {
	all := c.kept.Controls(q)
	for _, f := range c.former.Controls(q) {
		if !slices.Contains(all, f) {
			all = append(all, f)
		}
	}
	return all
}

// grants is for ACL.All. It evaluates each pattern as a path, and omits those that only a lost
// policy allowed.
func (c *ceiling) grants(now time.Time, yield func(string, Grant) bool) {
	all := map[string][]Grant{}
	for path, g := range c.kept.All(now) {
		all[path] = append(all[path], g)
	}
	for path := range c.former.All(now) {
		if left := c.kept.Capabilities(strings.TrimSuffix(path, "/"), now); all[path] == nil && left != 0 {
			all[path] = []Grant{{Capabilities: left}}
		}
	}
	for _, path := range slices.Sorted(maps.Keys(all)) {
		for _, g := range all[path] {
			g.Capabilities = cmp.Or(g.Capabilities&c.former.Capabilities(strings.TrimSuffix(path, "/"), now, g.Environments...), Deny)
			if !yield(path, g) {
				return
			}
		}
	}
}
