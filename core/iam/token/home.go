package token

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
)

// IsAboutSelf reports whether a call concerns the caller's own token and nothing else. Clients of
// Vault make these without naming the token's namespace.
func IsAboutSelf(path string) bool {
	switch path {
	case mount.Tokens + "/lookup-self", mount.Tokens + "/renew-self", mount.Tokens + "/revoke-self":
		return true
	}
	return false
}

// Below finds the open namespace that a token belongs to, if it lies below that of the view. It
// returns its path, and otherwise "".
func (s *Store) Below(v *state.View, token string) (string, error) {
	record := s.path(token)
	has := func(in *state.View) bool { return in.Index(record) != nil }
	if strings.HasPrefix(token, BatchPrefix) {
		has = func(in *state.View) bool {
			_, _, err := s.Batch([]*state.View{in}, token)
			return err == nil
		}
	} else if !IsWhole(token) {
		return "", nil
	}
	if has(v) {
		return "", nil
	}
	for in := range v.Namespaces() {
		if in.Inside(v.Namespace()) && has(in) {
			return s.pathOf(in)
		}
	}
	return "", nil
}

// pathOf is View.Path, which opens the records of all namespaces beside it, remembered.
func (s *Store) pathOf(v *state.View) (string, error) {
	if path, ok := s.paths.Get(v.Namespace(), v.Revision().Epoch); ok {
		return path, nil
	}
	path, err := v.Path()
	if err == nil {
		s.paths.Put(v.Namespace(), v.Revision().Epoch, path)
	}
	return path, err
}
