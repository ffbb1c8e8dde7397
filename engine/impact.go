package engine

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine/impact"
)

// Impact declares what a route does to secrets and to access. Core applies approval requirements
// and break-glass orders to it before the route runs, and rejects writes that it does not cover.
//
// Use [Route.Affecting] for a credential, [Settings] for configuration and roles, and
// [Administering] for an auth method. Package impact lists the actions. Reveal, Probe and Send also
// require [Route.Disclosing]. See docs/internals/design/access.md#route-impact.
type Impact struct {
	Action impact.Action
	Access impact.Access
	// Names are the affected credentials, each with at most one path parameter at its end, such as
	// "keys/{name}". Outside of secrets engines, they begin with a mount's path. A route of a
	// secrets engine that has none affects the mount itself.
	Names []string
	// WholeMount says that a route of a secrets engine affects every credential in its mount.
	WholeMount bool
	// Subjects finds what is affected in addition, if that depends on the input or the state. It
	// runs before the route has checked anything, so it leaves invalid input to the route.
	Subjects func(call *Call, input proto.Message) ([]Subject, error)
	// Narrow replaces Access for one request.
	Narrow func(call *Call, input proto.Message) impact.Access
	// Repeats says that the request is sent again if the cluster has lost it, with the parameters
	// in RepeatsWith. See Route.Withdrawing.
	Repeats     bool
	RepeatsWith []string
	// StandsFor begins the path of another route with the same verb and effect, such as "data/", or
	// is its whole pattern. A deny, a control group or a more specific rule for that path applies
	// to this route too.
	StandsFor string
	// Separable lets a rule for this route make an exception to one that matches both paths, such
	// as a deny for the whole mount.
	Separable bool
	// Assigns is set if a caller can obtain any policy through the route.
	Assigns *Assignment
	// Egress tells the manual's readers how values leave the cluster or are compared.
	Egress string
}

// Assignment says what a caller needs to assign any policy through a route.
type Assignment struct {
	// Field must be allowed with an arbitrary value, if it is set.
	Field string
	Sudo  bool
	// Unnamed says that the route's wildcard must be empty.
	Unnamed bool
}

// Subject is something that one request affects.
type Subject struct {
	Action impact.Action
	// Path is a name as in Impact.Names. With Tree, everything below it is affected too, and the
	// empty path means all mounts.
	Path string
	Tree bool
	// Only limits a tree to the credentials with these labels.
	Only Labels
	// Namespace says that Path is the name of a child namespace.
	Namespace bool
	// ByService says that a service works on a scheduled secret, which then inherits no approvals
	// from variables.
	ByService bool
	// Implies are the ordinary requests with the same effect. Core authorizes and audits each.
	Implies []ImpliedRequest
}

// ImpliedRequest is a request that a route carries out for its caller.
type ImpliedRequest struct {
	Verb Verb
	// Path includes the mount.
	Path  string
	Input proto.Message
	// Output is the response of a read, from which core records the caller as a reader.
	Output proto.Message
}

// Affecting declares an action on the credentials with the given names. See Impact.Names.
func (r Route) Affecting(action impact.Action, names ...string) Route {
	r.Impact.Action, r.Impact.Names, r.Impact.Access = action, names, cmp.Or(r.Impact.Access, impact.Neutral)
	return r
}

// AffectingMount is Affecting for a route that also affects every other credential of its mount.
func (r Route) AffectingMount(action impact.Action, names ...string) Route {
	r.Impact.WholeMount = true
	return r.Affecting(action, names...)
}

// AffectingFound declares all actions that the subjects of a function can have.
func (r Route) AffectingFound(action impact.Action, find func(*Call, proto.Message) ([]Subject, error)) Route {
	r.Impact.Subjects = find
	return r.Affecting(action)
}

// AffectingPath declares one subject, whose path is Call.Path.
func (r Route) AffectingPath(s Subject) Route {
	return r.AffectingFound(s.Action, func(call *Call, _ proto.Message) ([]Subject, error) {
		named := s
		if named.Path = call.Path; named.Path == "" {
			return nil, nil
		}
		return []Subject{named}, nil
	})
}

// WithAccess declares what the route does to access.
func (r Route) WithAccess(access impact.Access) Route {
	r.Impact.Access = access
	return r
}

// Withdrawing declares a withdrawal that is repeated after lost writes. The path and the named
// string parameters must identify what is withdrawn, and an earlier state must not give them
// another meaning. Otherwise see Call.RepeatAs.
func (r Route) Withdrawing(parameters ...string) Route {
	r.Impact.Repeats, r.Impact.RepeatsWith = true, parameters
	return r.WithAccess(impact.Withdraws)
}

// Narrowed sets Impact.Narrow.
func (r Route) Narrowed(narrow func(*Call, proto.Message) impact.Access) Route {
	r.Impact.Narrow = narrow
	return r
}

// WithCounterpart sets Impact.StandsFor and Impact.Separable.
func (r Route) WithCounterpart(path string) Route {
	r.Impact.Separable = true
	return r.StandingFor(path)
}

// StandingFor sets Impact.StandsFor.
func (r Route) StandingFor(prefix string) Route {
	r.Impact.StandsFor = prefix
	return r
}

// Assigning sets Impact.Assigns.
func (r Route) Assigning(a Assignment) Route {
	r.Impact.Assigns = &a
	return r
}

// Disclosing says in a sentence for the manual how the route returns, sends or compares values.
func (r Route) Disclosing(how string) Route {
	r.Impact.Egress = how
	return r
}

// Administering declares routes that affect no secret. Access applies to the changes of
// authenticated callers. A route keeps what it declares itself.
func Administering(access impact.Access, routes ...Route) []Route {
	for i := range routes {
		r := &routes[i]
		if r.Impact.Action = cmp.Or(r.Impact.Action, impact.None); r.Verb.Changes() && !r.ReadOnly && !r.Anonymous {
			r.Impact.Access = cmp.Or(r.Impact.Access, access)
		}
		r.Impact.Access = cmp.Or(r.Impact.Access, impact.Neutral)
	}
	return routes
}

// Settings declares the routes that read and configure settings of a secrets engine, such as its
// roles. The names apply to all but lists. A route keeps what it declares itself.
func Settings(access impact.Access, routes []Route, names ...string) []Route {
	for i, r := range routes {
		switch {
		case r.Impact.Action != 0:
		case r.Verb.Lists():
			routes[i] = r.Affecting(impact.Describe)
		case r.Verb == Read:
			routes[i] = r.Affecting(impact.Describe, names...)
		default:
			routes[i] = r.WithAccess(cmp.Or(r.Impact.Access, access)).Affecting(impact.Configure, names...)
		}
	}
	return routes
}

// checkImpact returns why a route cannot be registered.
func (r *Route) checkImpact() error {
	problem := ""
	switch x := &r.Impact; {
	case x.Action == 0 || x.Access == "":
		problem = "declares no impact; use Route.Affecting, engine.Settings or engine.Administering"
	case x.Action.Has(impact.Discloses) && x.Egress == "":
		problem = "discloses values; say how with Route.Disclosing"
	case r.Reveals != nil && !x.Action.Has(impact.Reveal):
		problem = "returns a credential, but does not declare impact.Reveal"
	case r.Synonyms != nil && r.Exists != nil:
		problem = "has both Synonyms and Exists"
	case slices.ContainsFunc(x.Names, func(name string) bool {
		_, param := splitName(name)
		return param != "" && !slices.Contains(r.Params, param)
	}):
		problem = "names its subject with a parameter that its pattern lacks"
	default:
		return nil
	}
	return fmt.Errorf("the route %s %s %s", r.Verb, r.Template(), problem)
}

func splitName(template string) (prefix, param string) {
	prefix, param, _ = strings.Cut(template, "{")
	return prefix, strings.TrimSuffix(param, "}")
}

// Name fills in one of Impact.Names. Rest is Call.Path.
func (r *Route) Name(template, rest string) string {
	switch prefix, param := splitName(template); {
	case param == "":
		return prefix
	case len(r.Params) == 1:
		return prefix + rest
	default:
		return prefix + (&Call{Route: r, Path: rest}).Param(param)
	}
}

// pathTo is the inverse of Name for the route's first name. Other parameters become AnySegment.
func (r *Route) pathTo(name string) (path string, ok bool) {
	if len(r.Impact.Names) == 0 || r.Anonymous {
		return "", false
	}
	prefix, param := splitName(r.Impact.Names[0])
	value, ok := strings.CutPrefix(name, prefix)
	switch {
	case !ok || (param == "") != (value == ""):
		return "", false
	case len(r.Params) == 1 && param != "":
		return r.Path(value), true
	}
	segments := strings.Split(r.Template(), "/")
	for i, s := range segments {
		if s == "{"+param+"}" {
			segments[i] = value
		} else if strings.HasPrefix(s, "{") {
			segments[i] = AnySegment
		}
	}
	return strings.Join(segments, "/"), true
}
