package mount

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Endpoint is what answers at a verb and path of Vault's API.
type Endpoint struct {
	// Route is an empty one when nothing answers.
	Route *engine.Route
	// Spelling is empty when the endpoint is spelt like the route.
	Spelling engine.Spelling
	// Verb and Path are those of the route. Alias is nil when the client has requested these.
	Verb  engine.Verb
	Path  string
	Alias *Alias
	// Rest is what Route.Match has returned, unless the endpoint is an alias.
	Rest string
	// Namespace is the beginning of Path that names a namespace, with its slash.
	Namespace string
}

// NoEndpoint is the endpoint at which nothing answers.
func NoEndpoint(verb engine.Verb, path string) Endpoint {
	return Endpoint{Route: &noRoute, Verb: verb, Path: path}
}

var noRoute engine.Route

// Endpoint finds what answers at a verb and path of Vault's API. It reports false when no mount has
// the path.
func (s *Router) Endpoint(v *state.View, verb engine.Verb, path string) (e Endpoint, mounted bool) {
	e = NoEndpoint(verb, Trim(verb, path))
	m, rest := s.Of(v, e.Path)
	if m == nil {
		return e, false
	}
	below := strings.TrimSuffix(e.Path, rest)
	if r, spelling, own := spelt(m.Engine.Routes, verb, rest); r != nil {
		return Endpoint{Route: r, Spelling: spelling, Verb: r.Verb, Path: below + own, Alias: aliasOf(r, verb, below, rest, own)}, true
	}
	if t, found := s.Resolve(v, verb, e.Path, func(*engine.Route) bool { return true }); found {
		if e.Route, e.Rest = t.Route, t.Rest; t.Route.Vault.Fold && t.Rest != "" {
			e.Path = below + t.Route.Path(t.Rest)
		}
	} else if r, _, own := spelt(m.Engine.Routes, "", rest); r != nil {
		e.Path, e.Alias = below+own, aliasOf(r, verb, below, rest, own) // where Do tells that the verb is another
	}
	return e, true
}

// aliasOf returns the alias for a requested path in the mount at below.
func aliasOf(r *engine.Route, verb engine.Verb, below, requested, own string) *Alias {
	if requested == own || r.Vault.Fold && strings.ToLower(requested) == own {
		return &Alias{Verb: verb}
	}
	return &Alias{verb, below + requested}
}

func spelt(routes []engine.Route, verb engine.Verb, path string) (*engine.Route, engine.Spelling, string) {
	for i := range routes {
		if s, own, found := routes[i].Spelt(verb, path); found {
			return &routes[i], s, own
		}
	}
	return nil, engine.Spelling{}, ""
}

// Trim leaves out the slash that Vault's API takes at the end of a path: a list may have it, as its
// folder does, and so may what is below sys/. Everything else has one spelling.
func Trim(verb engine.Verb, path string) string {
	if verb.Lists() || strings.HasPrefix(path, "sys/") {
		return strings.TrimSuffix(path, "/")
	}
	return path
}
