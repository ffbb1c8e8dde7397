package sys

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// HelpPath, followed by a path, describes that path.
const HelpPath = "sys/internal/help/"

func (s *Store) helpRoute() engine.Route {
	r := engine.Handle(engine.Read, strings.TrimPrefix(HelpPath, "sys/")+"*", "describe a path, or list the paths of a mount", s.help).Returns(helpSchema)
	r.Open = true
	return r
}

// help describes the routes at a path, or else those below it. Whoever may do nothing in a mount
// does not learn whether it exists.
func (s *Store) help(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
	id, v := access.CallerOf(ctx), state.Whole(call.Tx).View
	if id == nil {
		return nil, access.ErrAnonymous
	}
	if call.Path == "" {
		return nil, fault.New(fault.Invalid, "specify the path to describe, such as secret or sys/mounts")
	}
	m, rest := s.mounts.Of(v, call.Path)
	at := strings.TrimSuffix(strings.TrimSuffix(call.Path, rest), "/")
	if (m == nil || !m.BuiltIn) && !id.ACL.Reaches(access.CalledBy(ctx).From+at, call.Now) {
		return nil, fault.New(fault.Denied, "no policy allows anything in the mount of %s", call.Path)
	}
	var here, below []*engine.Route
	for i := 0; m != nil && i < len(m.Engine.Routes); i++ {
		r := &m.Engine.Routes[i]
		_, matches := r.Match(rest)
		switch {
		case r.RootNamespace && v.Namespace() != "", isShadowed(m.Engine.Routes, i):
		case matches && rest != "":
			if !slices.ContainsFunc(here, func(first *engine.Route) bool { return first.Verb == r.Verb }) {
				here = append(here, r)
			}
		case rest == "" || strings.HasPrefix(r.Pattern, rest+"/"):
			below = append(below, r)
		}
	}
	if len(here)+len(below) == 0 {
		return nil, s.mounts.NoRoute(v, engine.Read, call.Path)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "Request: %s\n\n## DESCRIPTION\n\n%s/ (%s): %s\n", call.Path, at, m.Engine.Type, m.Engine.Summary)
	describeOperations(&b, at, here, s.mounts.Shapes())
	listPaths(&b, at, below)
	return engine.JSON(map[string]string{"help": b.String()})
}

// isShadowed reports whether an earlier route has the same verb and pattern. That route serves all
// JSON requests.
func isShadowed(routes []engine.Route, i int) bool {
	for j := range i {
		if routes[j].Verb == routes[i].Verb && routes[j].Pattern == routes[i].Pattern {
			return true
		}
	}
	return false
}

func describeOperations(b *strings.Builder, mount string, routes []*engine.Route, shapes engine.Shapes) {
	if len(routes) > 0 {
		b.WriteString("\n## OPERATIONS\n")
	}
	for _, r := range routes {
		fmt.Fprintf(b, "\n    %s %s\n        %s\n", r.Verb, templateOf(mount, r), r.Summary)
		switch {
		case r.Sudo:
			b.WriteString("        needs the capability sudo\n")
		case r.Anonymous:
			b.WriteString("        needs no token\n")
		}
		if r.Shape.Example != "" {
			fmt.Fprintf(b, "        input like %s\n", r.Shape.Example)
		}
		s := engine.Schema(r, shapes)
		describeObject(b, "parameters", s.Input)
		describeObject(b, "response", s.Response)
	}
}

func describeObject(b *strings.Builder, heading string, t schema.Type) {
	if t.Empty() {
		return
	}
	fmt.Fprintf(b, "\n        %s:\n", heading)
	if t.Description != "" {
		fmt.Fprintf(b, "          %s\n", t.Description)
	}
	for _, row := range t.Rows() {
		fmt.Fprintf(b, "          %s (%s)\n              %s\n", row.Name, strings.Join(row.Traits, ", "), row.Description)
	}
}

func listPaths(b *strings.Builder, mount string, routes []*engine.Route) {
	if len(routes) > 0 {
		b.WriteString("\n## PATHS\n")
	}
	slices.SortStableFunc(routes, func(a, b *engine.Route) int { return cmp.Compare(a.Pattern, b.Pattern) })
	for i, r := range routes {
		if i == 0 || r.Pattern != routes[i-1].Pattern {
			fmt.Fprintf(b, "\n    %s\n", templateOf(mount, r))
		}
		fmt.Fprintf(b, "        %s: %s\n", r.Verb, r.Summary)
	}
}

// templateOf is the path of a route as OpenAPI writes it.
func templateOf(mount string, r *engine.Route) string {
	return mount + "/" + r.Template()
}
