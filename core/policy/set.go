package policy

import (
	"bytes"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// Set finds, among many ACLs, those that have a rule for a path.
type Set struct {
	root    node
	members map[*place]*member
	// full are the ACLs that allow everything.
	full  []int
	index *index
}

// member is a pattern, and the ACLs in which it allows something.
type member struct {
	id   uint64
	acls []int
}

// NewSet indexes ACLs by their patterns.
func NewSet(acls []*ACL) *Set {
	s := &Set{members: map[*place]*member{}}
	var places []*place
	for i, a := range acls {
		if a.all {
			s.full = append(s.full, i)
		}
		for _, p := range a.places {
			at := s.root.reach(p.pattern)
			if *at == nil {
				*at, places = p, append(places, p)
				s.members[p] = &member{id: uint64(len(places))}
			}
			if m := s.members[*at]; p.simple&Deny == 0 {
				m.acls = append(m.acls, i)
			}
		}
	}
	s.index = indexOf(places)
	return s
}

// matching visits the places that match a path in a request other than a list.
func (n *node) matching(rest string, visit func(*place)) {
	if n.open != nil {
		visit(n.open)
	}
	if rest == "" {
		if n.exact != nil {
			visit(n.exact)
		}
		return
	}
	if n.segment != nil {
		first, _, _ := strings.Cut(rest, "/")
		n.segment.matching(rest[len(first):], visit)
	}
	if i := bytes.IndexByte(n.first, rest[0]); i >= 0 {
		if behind, ok := strings.CutPrefix(rest, n.children[i].label); ok {
			n.children[i].matching(behind, visit)
		}
	}
}

// AppendSignature appends the patterns that match a path. No ACL of the set distinguishes two paths
// with the same signature.
func (s *Set) AppendSignature(to []byte, path string) []byte {
	s.root.matching(path, func(p *place) { to = binary.AppendUvarint(to, s.members[p].id) })
	return append(to, 0)
}

// Distinguishes reports whether two paths with the prefix can have different signatures.
func (s *Set) Distinguishes(prefix string) bool { return s.root.distinguishes(prefix) }

// Candidates returns the positions of the ACLs that may allow something at a path.
func (s *Set) Candidates(path string) []int {
	all := slices.Clone(s.full)
	s.root.matching(path, func(p *place) { all = append(all, s.members[p].acls...) })
	slices.Sort(all)
	return slices.Compact(all)
}

// Samples replaces each engine.AnySegment in a path with the values that the rules distinguish. A
// "*" stands for the values that no rule names.
func (s *Set) Samples(path string) []string {
	if !strings.Contains(path, engine.AnySegment) {
		return []string{path}
	}
	var asked area
	for text := range strings.SplitSeq(path, "/") {
		text, more := strings.CutSuffix(text, engine.AnySegment)
		asked.segments = append(asked.segments, segment{text, more})
	}
	all := []string{asked.sample()}
	for p := range s.index.meeting(asked) {
		if both, ok := asked.common(p.areas()[0]); ok {
			all = append(all, both.sample())
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (a area) sample() string {
	parts := make([]string, len(a.segments))
	for i, s := range a.segments {
		if parts[i] = s.text; s.more {
			parts[i] += "*"
		}
	}
	return strings.Join(parts, "/")
}

// Granting returns the rules that grant the capability of a question, including those that a more
// specific rule overrides.
func (a *ACL) Granting(q *Question) (all []*Rule) {
	a.root.matching(q.Path, func(p *place) {
		for _, r := range p.rules {
			if r.Capabilities&Deny == 0 && r.Capabilities&q.Capability != 0 && r.holds(q.Now) && r.fits(q.Environments) {
				all = append(all, r)
			}
		}
	})
	return all
}

// Possible reports whether the request is allowed, or would be with other parameters or response
// wrapping.
func (d Decision) Possible() bool { return d.Allowed || d.Reason.isLimit() }
