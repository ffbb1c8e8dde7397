package policy

import (
	"bytes"
	"strings"
	"time"
)

// node is a point in the tree of all patterns. The way to it is the text of the labels, with a step
// for each segment that is a +.
type node struct {
	label    string
	first    []byte // of the labels of the children
	children []*node
	segment  *node // behind a + that begins here
	exact    *place
	open     *place // whose path ends here with a *
}

// reach returns where the place of a pattern is, and makes the way there.
func (n *node) reach(p pattern) **place {
	from := 0
	for _, at := range p.wild {
		n = n.descend(p.path[from:at])
		if n.segment == nil {
			n.segment = &node{}
		}
		n, from = n.segment, at+1
	}
	n = n.descend(p.path[from:])
	if p.open {
		return &n.open
	}
	return &n.exact
}

func (n *node) descend(text string) *node {
	if text == "" {
		return n
	}
	i := bytes.IndexByte(n.first, text[0])
	if i < 0 {
		n.first = append(n.first, text[0])
		n.children = append(n.children, &node{label: text})
		return n.children[len(n.children)-1]
	}
	c := n.children[i]
	same := 1
	for same < len(text) && same < len(c.label) && text[same] == c.label[same] {
		same++
	}
	if same < len(c.label) {
		upper := &node{label: c.label[:same], first: []byte{c.label[same]}, children: []*node{c}}
		c.label = c.label[same:]
		n.children[i], c = upper, upper
	}
	return c.descend(text[same:])
}

// distinguishes reports whether a pattern below the node continues beyond a prefix, or ends exactly
// there.
func (n *node) distinguishes(prefix string) bool {
	if prefix == "" {
		return n.exact != nil || n.segment != nil || len(n.children) > 0
	}
	if n.segment != nil {
		if end := strings.IndexByte(prefix, '/'); end < 0 || n.segment.distinguishes(prefix[end:]) {
			return true
		}
	}
	i := bytes.IndexByte(n.first, prefix[0])
	if i < 0 {
		return false
	}
	if behind, ok := strings.CutPrefix(prefix, n.children[i].label); ok {
		return n.children[i].distinguishes(behind)
	}
	return strings.HasPrefix(n.children[i].label, prefix)
}

// search looks for the most specific place that fits a path.
type search struct {
	now          time.Time
	environments []string
	// wanted leaves out the places that do not allow it, unless it is 0.
	wanted  Capability
	place   *place
	allowed Capability
}

func (s *search) consider(p *place) {
	if p == nil || s.place != nil && !p.outranks(s.place) {
		return
	}
	if c, ok := p.at(s.now, s.environments); ok && c&s.wanted == s.wanted {
		s.place, s.allowed = p, c
	}
}

// walk tries the patterns below a node on the rest of a path. A list has its path with and without
// a slash at the end: slash says that the one with it is still to be tried.
func (s *search) walk(n *node, rest string, slash bool) {
	s.consider(n.open)
	if rest == "" {
		s.consider(n.exact)
	}
	if n.segment != nil {
		behind := strings.IndexByte(rest, '/')
		if behind < 0 {
			behind = len(rest)
		}
		s.walk(n.segment, rest[behind:], slash)
	}
	if rest == "" && slash {
		rest, slash = "/", false
	}
	if rest == "" {
		return
	}
	i := bytes.IndexByte(n.first, rest[0])
	if i < 0 {
		return
	}
	c := n.children[i]
	if behind, ok := strings.CutPrefix(rest, c.label); ok {
		s.walk(c, behind, slash)
	} else if before, ok := strings.CutSuffix(c.label, "/"); ok && slash && before == rest {
		s.walk(c, "", false)
	}
}
