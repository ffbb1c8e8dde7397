package mount

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/state"
)

// RoleName is where a path names a role whose name counts in any letter case.
type RoleName struct {
	// Before and After are the rest of the path.
	Before, Name, After string
	records             string
	v                   *state.View
}

// RoleName finds the name of such a role in a path.
func (s *Router) RoleName(v *state.View, path string) (r RoleName, found bool) {
	if !strings.HasPrefix(path, Auth) {
		return r, false
	}
	m, rest := s.Of(v, path)
	if m == nil || m.Engine.Auth.Roles == nil || !m.Engine.Auth.Roles.AnyCase {
		return r, false
	}
	rest, found = strings.CutPrefix(rest, m.Engine.Auth.Roles.Prefix)
	name, _, _ := strings.Cut(rest, "/")
	return RoleName{path[:len(path)-len(rest)], name, rest[len(name):], m.Prefix + m.Engine.Auth.Roles.Prefix, v}, found
}

// Taken reports whether a role is stored under exactly this name.
func (r RoleName) Taken(name string) bool { return r.v.Index(r.records+name) != nil }

// Canonical returns a path with the name of a role as it is stored. That is in lower case, but the
// first release has stored names as they were written, also several that differ in case alone.
func (s *Router) Canonical(v *state.View, path string) string {
	r, found := s.RoleName(v, path)
	if !found || r.Taken(r.Name) || strings.ContainsFunc(r.Name, func(c rune) bool { return c > '~' }) {
		return path
	}
	name := strings.ToLower(r.Name)
	if !r.Taken(name) {
		var alike []string
		for record := range v.Scan(r.records, "") {
			if stored := record[len(r.records):]; strings.EqualFold(stored, name) {
				alike = append(alike, stored)
			}
		}
		if len(alike) == 1 {
			name = alike[0]
		}
	}
	return r.Before + name + r.After
}
