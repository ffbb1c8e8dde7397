package inventory

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
)

// Sight decides what a caller sees of a mount's rows.
type Sight struct {
	viewer *Viewer
	source source
	// isTree says that the permission for a name is the prefix followed by the name.
	isTree bool
	prefix string

	region Region
	// decided has the decisions for the region.
	decided map[question]bool

	// The last directory that was evaluated. Names usually arrive in order.
	directory string
	listable  bool
}

type question struct{ kind, environment string }

// SightOf returns the caller's sight of the mount at a path, which must be Indexed.
func (w *Viewer) SightOf(m *mount.Mount, path string) *Sight {
	s := &Sight{viewer: w, source: source{Credentials: m.Engine.Credentials, mount: m, path: path}, decided: map[question]bool{}, directory: "/"}
	if s.source.pinnable() && s.source.isKV() {
		sample, _ := s.source.permission("a/b")
		s.prefix, s.isTree = strings.CutSuffix(w.from+sample, "a/b")
	}
	if s.isTree {
		s.region.Distinguishes = func(prefix string) bool { return w.acl.Distinguishes(s.prefix + prefix) }
	} else {
		mentioned := w.acl.Distinguishes(w.from + path)
		s.region.Distinguishes = func(string) bool { return mentioned }
	}
	return s
}

// Sees is Viewer.Sees for a group.
func (s *Sight) Sees(g *Group) Match {
	if !s.enter(g) {
		return Some
	}
	if g.Traits.Unreadable { // its kind is unknown
		return g.Each(s.sees)
	}
	q := question{g.Traits.Kind, g.Traits.Exact.Environment}
	allowed, known := s.decided[q]
	if !known {
		path, capability := s.source.permission(g.First.Name)
		allowed = s.viewer.allows(path, capability, q.environment)
		s.decided[q] = allowed
	}
	if allowed && s.viewer.acl.HasImported() && s.Lists(g) != All {
		return g.Each(s.sees)
	}
	return AllIf(allowed)
}

func (s *Sight) sees(r *Row) bool {
	path, capability := s.source.permission(r.Name)
	return s.viewer.finds(path, capability, r.Traits.Exact.Environment)
}

func (s *Sight) enter(g *Group) (whole bool) {
	moved, whole := s.region.Enter(g)
	if moved {
		clear(s.decided)
	}
	return whole
}

// Lists selects the secrets whose directory the caller may list, which shows their labels.
func (s *Sight) Lists(g *Group) Match {
	switch {
	case !s.isTree:
		return None
	case g.Count == 1:
		return AllIf(s.lists(g.First.Name))
	case !s.enter(g):
		return Some
	}
	// Each name is in the directory of the prefix, or in one that begins with the prefix.
	prefix := g.Prefix()
	if deeper := s.lists(prefix + "x/"); deeper == s.lists(prefix) {
		return AllIf(deeper)
	}
	return Some
}

func (s *Sight) lists(name string) bool {
	if directory := name[:strings.LastIndexByte(name, '/')+1]; directory != s.directory {
		q := policy.Question{Path: strings.TrimSuffix(s.prefix+directory, "/"), Capability: policy.List, Now: s.viewer.now}
		s.directory, s.listable = directory, s.viewer.acl.Decide(&q).Allowed
	}
	return s.listable
}
