package inventory

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
)

// Sight decides what a caller sees of a mount's credentials, without reading them.
type Sight struct {
	viewer *Viewer
	source source
	// isTree says that the permission for a name is a fixed prefix followed by the name.
	isTree, all bool
	prefix      string
	// The last directory that was evaluated. Names usually arrive in order.
	directory string
	listable  bool
}

// SightOf returns the caller's sight of the mount at a path, which must store credentials.
func (w *Viewer) SightOf(m *mount.Mount, path string) *Sight {
	s := &Sight{viewer: w, source: source{Credentials: m.Engine.Credentials, mount: m, path: path}, directory: "/"}
	s.all = w.acl.Decide(&policy.Question{Capability: policy.Read}).Reason == policy.IsRoot
	if s.source.pinnable() && slices.Equal(s.source.Kinds, []string{engine.KindSecret}) {
		sample, _ := s.source.permission("a/b")
		s.prefix, s.isTree = strings.CutSuffix(sample, "a/b")
	}
	if !s.isTree {
		s.prefix = path + "/"
	}
	return s
}

// Prefixes returns sorted, disjoint prefixes that include every name that the caller can see.
func (s *Sight) Prefixes() []string {
	if s.all {
		return []string{""}
	}
	var found, disjoint []string
	start := s.viewer.from + s.prefix
	for pattern := range s.viewer.acl.All(s.viewer.now) {
		fixed := pattern[:strings.IndexAny(pattern+"*", "+*")]
		if name, inside := strings.CutPrefix(fixed, start); inside && s.isTree {
			found = append(found, name)
		} else if inside || strings.HasPrefix(start, fixed) {
			return []string{""}
		}
	}
	slices.Sort(found)
	for _, prefix := range found {
		if n := len(disjoint); n == 0 || !strings.HasPrefix(prefix, disjoint[n-1]) {
			disjoint = append(disjoint, prefix)
		}
	}
	return disjoint
}

// Below returns Viewer.Sees for a name that has the prefix, and its Exact environment. If no rule
// distinguishes those names, it evaluates the policies only once for each environment.
func (s *Sight) Below(prefix string) func(name, environment string) bool {
	if s.all || !s.isTree || s.viewer.acl.Distinguishes(s.viewer.from+s.prefix+prefix) {
		return s.sees
	}
	decided := map[string]bool{}
	return func(name, environment string) bool {
		allowed, known := decided[environment]
		if !known {
			allowed = s.sees(name, environment)
			decided[environment] = allowed
		}
		return allowed
	}
}

func (s *Sight) sees(name, environment string) bool {
	if s.all {
		return true
	}
	path, capability := s.source.permission(name)
	return s.viewer.allows(path, capability, environment)
}

// Lists reports whether the caller may list the directory of a secret, which shows its labels.
func (s *Sight) Lists(name string) bool {
	if directory := name[:strings.LastIndexByte(name, '/')+1]; s.isTree && directory != s.directory {
		q := policy.Question{Path: strings.TrimSuffix(s.viewer.from+s.prefix+directory, "/"), Capability: policy.List, Now: s.viewer.now}
		s.directory, s.listable = directory, s.viewer.acl.Decide(&q).Allowed
	}
	return s.listable
}
