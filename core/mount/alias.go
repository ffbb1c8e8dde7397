package mount

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Alias is the verb and path that a client requested, where they are not those of the route.
type Alias struct {
	Verb engine.Verb
	// Path is relative to the namespace of the request. It is empty if only the verb differs.
	Path string
}

// Deciding returns the question that decides a request which has reached a target by an alias. Own
// is the question about the route's own verb and path, and from the way from the caller's namespace
// to that of the view.
func (s *Router) Deciding(v *state.View, acl *policy.ACL, t Target, from string, alias *Alias, own policy.Question) policy.Question {
	requested, withoutSudo := own, false
	if alias.Verb != t.Route.Verb {
		requested.Capability = access.CapabilityOf(alias.Verb) | own.Capability&policy.Sudo
	}
	if alias.Path != "" {
		m, rest := s.Of(v, alias.Path)
		if m == nil || m.Prefix != t.Mount.Prefix { // the mounts have changed since the request was routed
			return own
		}
		spelling, _, found := t.Route.Spelt(alias.Verb, rest)
		requested.Path, withoutSudo = from+alias.Path, found && spelling.WithoutSudo
		if lower := strings.ToLower(rest); t.Route.Vault.Fold && lower != rest { // a deny applies in either letter case
			if q := acl.Deciding(own, requested, withoutSudo); acl.Decide(&q).Reason == policy.Denied {
				return q
			}
			requested.Path = strings.TrimSuffix(requested.Path, rest) + lower
		}
	}
	return acl.Deciding(own, requested, withoutSudo)
}

// StandsFor returns the path whose rules also apply to a request for the target at a path, or "".
// See engine.Impact.StandsFor.
func (t Target) StandsFor(path string) string {
	if t.Route == nil || t.Route.Impact.StandsFor == "" {
		return ""
	}
	mount, other := strings.TrimSuffix(path, t.Route.Path(t.Rest)), t.Route.Impact.StandsFor
	if strings.HasSuffix(other, "/") {
		return mount + other + t.Rest
	}
	for _, name := range t.Route.Params {
		other = strings.Replace(other, "{"+name+"}", (&engine.Call{Path: t.Rest, Route: t.Route}).Param(name), 1)
	}
	return mount + other
}
