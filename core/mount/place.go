package mount

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/state"
)

// Place finds the namespace of a path. That may begin with more of the namespace:
// "team/secret/data/db" is "secret/data/db" in the namespace "team". Both are returned without it.
func (s *Router) Place(root *state.View, namespace, path string) (at *state.Chain, in, rest string, err error) {
	for {
		at, err := state.Within(root, namespace)
		if err != nil {
			return nil, namespace, path, err
		}
		if m, _ := s.Of(at.View(), path); m != nil { // perhaps made before names had to differ
			return at, namespace, path, nil
		}
		way, _, inside := strings.Cut(path, "/")
		if !inside || at.View().Index(state.NamespacesPrefix+way) == nil {
			if way = s.wayInto(path); way == "" {
				return at, namespace, path, nil
			}
		}
		namespace, path = strings.TrimPrefix(namespace+"/"+way, "/"), path[len(way)+1:]
	}
}

// wayInto returns what a path has before the part that is the same in every namespace, such as
// "team" of "team/sys/mounts". So it names a namespace, whether or not there is one.
func (s *Router) wayInto(path string) string {
	for from := 0; ; {
		first, _, more := strings.Cut(path[from:], "/")
		if s.BuiltIn[first] != nil || first+"/" == Auth {
			return path[:max(from-1, 0)]
		}
		if from += len(first) + 1; !more {
			return ""
		}
	}
}

// Covers reports whether a path lies in a mount or in a namespace below, or is the beginning of the
// path of a mount.
func (s *Router) Covers(v *state.View, path string) bool {
	first, _, _ := strings.Cut(path, "/")
	table, err := s.Table(v)
	if m, _ := s.Of(v, path); err != nil || m != nil || strings.HasPrefix(Tokens, path) || v.Index(state.NamespacesPrefix+first) != nil {
		return true
	}
	for at := range table.ByPath {
		if strings.HasPrefix(at, path) {
			return true
		}
	}
	return false
}
