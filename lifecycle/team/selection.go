package team

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// selection is a request to add or remove a member.
type selection interface {
	proto.Message
	GetMember() string
	GetGroup() bool
	GetEnvironments() []string
}

func routeOf(team, environment, action string) string {
	return "sys/teams/" + team + "/" + environment + "/" + action
}

// requestFor returns the request for one environment that a request for several implies.
func requestFor(call *engine.Call, in selection, environment string) engine.ImpliedRequest {
	if l, ok := in.(*conclavev1.AddLimitedMemberRequest); ok {
		whole := &conclavev1.AddTeamMemberRequest{Member: l.Member, Group: l.Group, Role: l.Role}
		return engine.ImpliedRequest{Verb: engine.Write, Path: routeOf(call.Param("team"), environment, "add"), Input: whole}
	}
	one := proto.Clone(in).ProtoReflect()
	one.Clear(one.Descriptor().Fields().ByName("environments"))
	action := "add"
	if _, removes := in.(*conclavev1.RemoveTeamMemberRequest); removes {
		action = "remove"
	}
	return engine.ImpliedRequest{Verb: engine.Write, Path: routeOf(call.Param("team"), environment, action), Input: one.Interface()}
}

// selected returns the environments of a request. There is at least one, so that an open route is
// always authorized, even for a team that does not exist.
func selected(call *engine.Call, in selection) ([]string, error) {
	named := in.GetEnvironments()
	single := slices.Contains(call.Route.Params, "environment")
	switch {
	case single && len(named) > 0:
		return nil, invalid("the path sets the environment; omit environments")
	case single:
		return []string{call.Param("environment")}, nil
	case len(named) > maxEnvironments || slices.ContainsFunc(named, func(e string) bool { return !nameForm.MatchString(e) }):
		return nil, invalid("invalid environment; 'conclave team list' shows those of the team")
	case len(named) > 0:
		return access.Sorted(named), nil
	}
	if _, removes := in.(*conclavev1.RemoveTeamMemberRequest); !removes {
		return nil, invalid("specify the environments of the role, as in --env dev; 'conclave team list' shows those of the team")
	}
	t, exists := teams.Find(state.Whole(call.Tx).View, call.Path)
	if !exists {
		return []string{"dev"}, nil
	}
	if call.Permit != nil {
		managed := slices.DeleteFunc(slices.Clone(t.Environments), func(e string) bool { return call.Permit(requestFor(call, in, e)) != nil })
		if len(managed) > 0 {
			return managed, nil
		}
	}
	return t.Environments, nil
}

func implied(call *engine.Call, input proto.Message) ([]engine.Subject, error) {
	in, s := input.(selection), engine.Subject{Action: impact.None, Path: "sys/teams/" + call.Path}
	environments, err := selected(call, in)
	limited, _ := in.(*conclavev1.AddLimitedMemberRequest)
	for _, environment := range environments {
		// A dry run needs the permission, but no approval.
		if one := requestFor(call, in, environment); !limited.GetDryRun() || call.Permit == nil || call.Permit(one) != nil {
			s.Implies = append(s.Implies, one)
		}
	}
	return []engine.Subject{s}, err
}

// environments is selected for an authorized request, in the team's order.
func (r *request) environments(t *team, in selection) ([]string, error) {
	all, err := selected(r.call, in)
	return slices.DeleteFunc(slices.Clone(t.Environments), func(e string) bool { return !slices.Contains(all, e) }), cmp.Or(err, t.checkEnvironments(all...))
}

func (t *team) checkEnvironments(names ...string) error {
	if unknown := access.Difference(names, t.Environments); len(unknown) > 0 {
		return fault.New(fault.NotFound, "the team has no environment %.80q; it has %s", unknown[0], strings.Join(t.Environments, ", "))
	}
	return nil
}
