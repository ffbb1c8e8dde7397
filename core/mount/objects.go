package mount

import (
	"slices"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
)

// Reader returns the route that reads what a write stores, or nil. A read that issues a credential
// or sends a document is none.
func (m *Mount) Reader(write *engine.Route) *engine.Route {
	for i := range m.Engine.Routes {
		if r := &m.Engine.Routes[i]; r.Verb == engine.Read && r.Pattern == write.Pattern {
			if r.Issues || isSameIssuance(r, write) || engine.Schema(r, nil).Place != engine.InData {
				return nil
			}
			return r
		}
	}
	return nil
}

// isSameIssuance reports whether a read and a write both only return credentials, as those of
// aws/creds do.
func isSameIssuance(read, write *engine.Route) bool {
	return read.Impact.Action == impact.Reveal && write.Impact.Action == impact.Reveal && write.Exists == nil
}

// Creates reports whether a route is a write that stores an object, and can tell if that already
// exists. Route.Exists does not show this, because an encryption has it too.
func (m *Mount) Creates(r *engine.Route) bool {
	return r.Verb == engine.Write && (r.NamesExisting != nil || m.Reader(r) != nil)
}

// ReturnsSecret reports whether the response of a route can contain a secret.
func (s *Router) ReturnsSecret(r *engine.Route) bool {
	types := engine.Schema(r, s.Shapes())
	return r.Issues || r.Reveals != nil || types.Place != engine.InData || HoldsSecret(types.Response)
}

// HoldsSecret reports whether a type is secret, or has a secret part.
func HoldsSecret(t schema.Type) bool {
	return t.Secret || t.Elem != nil && HoldsSecret(*t.Elem) || slices.ContainsFunc(t.Fields, HoldsSecret)
}
