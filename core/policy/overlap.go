package policy

import (
	"bytes"
	"slices"
	"strings"
)

// mayMeet is false only if no pattern in the tree matches a path that p matches, even in a list. It
// allocates nothing.
func (n *node) mayMeet(p *pattern) bool {
	return n.touches(strings.TrimSuffix(p.path[:min(p.firstWild(), len(p.path))], "/"))
}

// touches reports whether a pattern below the node can match a path with a prefix.
func (n *node) touches(prefix string) bool {
	if prefix == "" || n.open != nil {
		return true
	}
	if n.segment != nil {
		if end := strings.IndexByte(prefix, '/'); end < 0 || n.segment.touches(prefix[end:]) {
			return true
		}
	}
	i := bytes.IndexByte(n.first, prefix[0])
	if i < 0 {
		return false
	}
	if behind, ok := strings.CutPrefix(prefix, n.children[i].label); ok {
		return n.children[i].touches(behind)
	}
	return strings.HasPrefix(n.children[i].label, prefix)
}

// diverges is a cheap sign that two patterns do not meet: they have different plain segments in the
// same position.
func (p *pattern) diverges(q *pattern) bool {
	for a, b := p.path, q.path; ; {
		x, restA, moreA := strings.Cut(a, "/")
		y, restB, moreB := strings.Cut(b, "/")
		if !moreA || !moreB {
			return false
		}
		if x != y && x != "+" && y != "+" {
			return true
		}
		a, b = restA, restB
	}
}

// Interacting omits those of the others with which p allows exactly what one of the two allows
// alone: they have no path in common with p, or only equal patterns that grant unconditionally.
func (p *Policy) Interacting(others []*Policy) (all []*Policy) {
	if p.Templated() {
		return others
	}
	var tree node
	for _, r := range p.Rules {
		*tree.reach(r.template.fixed) = &place{pattern: r.template.fixed}
	}
	type ruleKind struct {
		path    string
		isPlain bool
	}
	known := map[ruleKind]bool{} // the roles of all teams have some rules in common
	interacts := func(r *Rule) bool {
		if !tree.mayMeet(r.template.widest()) {
			return false
		}
		kind := ruleKind{r.Path, r.isPlainGrant()}
		if _, ok := known[kind]; !ok {
			known[kind] = slices.ContainsFunc(p.Rules, r.interactsWith)
		}
		return known[kind]
	}
	for _, other := range others {
		if slices.ContainsFunc(other.Rules, interacts) {
			all = append(all, other)
		}
	}
	return all
}

func (r *Rule) interactsWith(other *Rule) bool {
	x, y := r.template.widest(), other.template.widest()
	onlyAdds := r.isPlainGrant() && other.isPlainGrant() && x.same(y)
	return !onlyAdds && !x.diverges(y) && x.meets(y, lists)
}

func (r *Rule) isPlainGrant() bool {
	isConditional := r.Environments != nil || !r.Expires.IsZero() || r.template.parts != nil
	return !isConditional && !r.Restricts()
}
