package policy

import (
	"slices"
	"strings"
)

// Spelling returns the path by which to judge a question whose n-th part is a name that counts in
// any letter case. Rules may spell the name as they like: the most specific of them all decides,
// and of equally specific ones one that refuses. A spelling that is taken names something else.
func (a *ACL) Spelling(q Question, n int, taken func(name string) bool) string {
	if c := a.ceiling; c != nil {
		return c.choose(func(a *ACL) Question {
			spelled := q
			spelled.Path = a.Spelling(q, n, taken)
			return spelled
		}).Path
	}
	parts := strings.Split(q.Path, "/")
	name, best := parts[n], q.Path
	decides, _ := a.find(&q, 0)
	tried := []string{name}
	for _, p := range a.places {
		if parts[n] = p.spelling(n, name); slices.Contains(tried, parts[n]) {
			continue
		}
		tried = append(tried, parts[n])
		q.Path = strings.Join(parts, "/")
		other, _ := a.find(&q, 0)
		switch {
		case other == nil || other == decides || taken(parts[n]):
		case decides != nil && strings.EqualFold(other.path, decides.path) && other.open == decides.open:
			if !a.Decide(&q).Allowed {
				best, decides = q.Path, other
			}
		case decides == nil || other.outranks(decides):
			best, decides = q.Path, other
		}
	}
	return best
}

// spelling returns a name in the letter case in which the n-th part of the pattern has it, or its
// beginning.
func (p *pattern) spelling(n int, name string) string {
	rest := p.path
	for range n {
		_, rest, _ = strings.Cut(rest, "/")
	}
	part, _, more := strings.Cut(rest, "/")
	if len(part) > len(name) || len(part) < len(name) && (more || !p.open) || !strings.EqualFold(part, name[:len(part)]) {
		return name
	}
	return part + name[len(part):]
}
