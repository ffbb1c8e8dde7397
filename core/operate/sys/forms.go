package sys

import (
	"context"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Store) formsRoute() engine.Route {
	r := engine.Handle(engine.Read, "internal/ui/routes", "describe routes and their fields, for user interfaces", s.describeRoutes)
	r.Open = true
	return r
}

// describeRoutes is help for programs, and hides the same mounts.
func (s *Store) describeRoutes(ctx context.Context, call *engine.Call, in *conclavev1.RoutesRequest) (*conclavev1.RoutesResponse, error) {
	id, v := access.CallerOf(ctx), state.Whole(call.Tx).View
	if id == nil {
		return nil, access.ErrAnonymous
	}
	if err := engine.CheckLine("at", in.At, 1024); err != nil {
		return nil, err
	}
	m, rest := s.mounts.Of(v, in.At)
	at := strings.TrimSuffix(strings.TrimSuffix(in.At, rest), "/")
	if m == nil || !m.BuiltIn && !id.ACL.Reaches(access.CalledBy(ctx).From+at, call.Now) {
		return nil, fault.New(fault.NotFound, "no mount that you can use contains this path; see 'conclave mount list'")
	}
	out, described := &conclavev1.RoutesResponse{Mount: at, Summary: m.Engine.Summary}, map[engine.Verb]bool{}
	for i := range m.Engine.Routes {
		r := &m.Engine.Routes[i]
		if _, matches := r.Match(rest); rest != "" && (!matches || described[r.Verb]) {
			continue
		}
		described[r.Verb] = true
		if r.Raw != nil || r.Verb == engine.Scan || r.Anonymous && !r.Public || r.RootNamespace && v.Namespace() != "" {
			continue
		}
		d := &conclavev1.RouteDescription{Verb: string(r.Verb), Template: templateOf(at, r), Summary: r.Summary}
		if rest != "" {
			types := engine.Schema(r, s.mounts.Shapes())
			d.Fields, d.Partial, d.FreeInput = describeFields(types.Input), types.Input.Partial, types.Input.Elem != nil
			d.ReturnsSecret, d.Creates = s.mounts.ReturnsSecret(r), m.Creates(r)
		}
		out.Routes = append(out.Routes, d)
	}
	return out, nil
}

func describeFields(input schema.Type) (all []*conclavev1.RouteField) {
	for _, f := range input.Fields {
		kind := string(f.Kind)
		if f.Kind == schema.KindArray && f.Elem.Kind == schema.KindString {
			kind = "strings"
		}
		all = append(all, &conclavev1.RouteField{
			Name: f.Name, Type: kind, Description: f.Description, Required: f.Required,
			Secret: mount.HoldsSecret(f), DefaultValue: f.Default, Allowed: f.Allowed,
		})
	}
	return all
}
