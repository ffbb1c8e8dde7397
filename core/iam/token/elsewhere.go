package token

import (
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Vault's API takes "not found" for a revocation that has succeeded, so it must not be said of
// tokens that live in another namespace than the one that was called.

var errElsewhere = fault.New(fault.Invalid, "nothing was revoked: the token belongs to another namespace; specify its namespace")

// isElsewhere reports whether another namespace has a token. Callers learn nothing of those above
// or beside their own.
func (s *Store) isElsewhere(v *state.View, caller *access.Caller, token, accessor string) bool {
	return v.AnyOther(caller.Namespace, func(in *state.View) bool {
		path := Prefix + accessor
		if token != "" {
			path = s.RecordOf(in, token)
		}
		x := in.Index(path)
		return x != nil && !x.Gone
	})
}

// hasMethodBelow reports whether a path lies in an auth method of a namespace below that of the
// view.
func (s *Store) hasMethodBelow(v *state.View, path string) bool {
	return v.AnyOther(v.Namespace(), func(in *state.View) bool {
		m, _ := s.mounts.Of(in, path)
		return m != nil
	})
}
