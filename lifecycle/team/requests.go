package team

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inbox"
)

// maxRequested keeps a request from replacing the review of a lasting role.
const maxRequested = 24 * time.Hour

// A request is a proposal, which runs as its reviewer. Under a control group it would run as the
// requester, who cannot give the role.
func (s *Store) requestRoutes() []engine.Route {
	all := []engine.Route{
		engine.Handle(engine.Write, "teams/{team}/requests", "ask the admins of an environment for a temporary role", s.requestRole).WithAccess(impact.Grants),
		engine.Handle(engine.Write, "teams/{team}/requests/{id}/apply", "give a member the temporary role that they have asked for", s.applyRequest).
			AffectingFound(impact.None, s.impliedByRequest).WithAccess(impact.Grants),
	}
	for i := range all {
		all[i].Open = true
	}
	return all
}

func (s *Store) requestRole(ctx context.Context, call *engine.Call, in *conclavev1.TeamRoleRequest) (*conclavev1.ApprovalRequest, error) {
	r, err := s.begin(ctx, call, false)
	if err != nil {
		return nil, err
	}
	if twoperson.CheckPerson(r.by) != nil || r.from != "" {
		return nil, denied("only a person who has logged in to the team's namespace can request a role")
	}
	t, err := r.load(call.Param("team"))
	if err != nil {
		return nil, err
	}
	wanted := &conclavev1.RequestedRole{Team: t.name, Environment: in.Environment, Role: in.Role, Service: strings.TrimPrefix(in.Service, t.name+"/"), TtlSeconds: in.TtlSeconds}
	if _, err := r.checkRequested(t, r.by, wanted); err != nil {
		return nil, err
	}
	p, err := s.Approvals.NewRoleRequest(ctx, call, wanted, teams.RoleName(t.name, in.Environment, teams.Admin))
	if err == nil {
		err = p.Submit(ctx, call, in.Reason)
	}
	if err != nil {
		return nil, err
	}
	call.Audit("requested_role", inbox.DescribeRole(wanted))
	return p.StatusFor(r.by)
}

// checkRequested applies when a role is requested, and again when it is approved.
func (r *request) checkRequested(t *team, requester *access.Caller, wanted *conclavev1.RequestedRole) (*member, error) {
	m, err := r.person(requester.Entity.ID)
	if err != nil {
		return nil, err
	}
	held := func(environment string) []role {
		return slices.DeleteFunc(t.roles(environment), func(x role) bool { return x.Expired(r.call.Now) || !slices.Contains(r.policiesOf(m), x.name) })
	}
	switch {
	case !slices.ContainsFunc(t.Environments, func(e string) bool { return len(held(e)) > 0 }):
		return nil, denied("only a current member of the team can request a role; ask one of its admins to run 'conclave team add'")
	case wanted.Role != teams.Viewer && wanted.Role != teams.Developer:
		return nil, invalid("request the role viewer or developer; an admin could create credentials that outlast the role")
	case wanted.TtlSeconds == 0 || wanted.TtlSeconds > uint64(maxRequested/time.Second):
		return nil, invalid("request a role for at most 24h; an admin gives a longer one with 'conclave team add'")
	}
	if err := t.checkEnvironments(wanted.Environment); err != nil {
		return nil, err
	}
	if wanted.Service != "" {
		if err := r.checkService(t, wanted.Service, wanted.Environment); err != nil {
			return nil, err
		}
	}
	l := teams.Limits{Service: wanted.Service, Expires: r.call.Now.Unix() + int64(wanted.TtlSeconds)}
	for _, old := range held(wanted.Environment) {
		outlasts, isReplaced := old.Expires == 0 || old.Expires > l.Expires, old.Limited() && old.Service == l.Service && r.has(m, old)
		holding := fmt.Sprintf("%s is already %s in %s", m.name, old.level, old.environment+old.Suffix())
		coversService := old.Service == "" || old.Service == l.Service
		switch {
		case outlasts && rank(old.level) >= rank(wanted.Role) && coversService:
			return nil, fault.New(fault.Precondition, "%s, so the role would add nothing", holding)
		case isReplaced && (outlasts || rank(old.level) > rank(wanted.Role)):
			return nil, fault.New(fault.Precondition, "%s, and the new role would replace that; ask an admin to change it with 'conclave team add'", holding)
		case old.Service != "" && l.Service == "" && r.has(m, old):
			return nil, fault.New(fault.Precondition, "%s; request the role for one service", holding)
		}
	}
	return m, nil
}

func (s *Store) roleRequest(ctx context.Context, call *engine.Call) (approval.Proposal, *conclavev1.AddLimitedMemberRequest, error) {
	p, err := s.Approvals.Proposal(ctx, call, "sys/teams/"+call.Param("team")+"/requests/"+call.Param("id"))
	if err != nil {
		return p, nil, err
	}
	wanted := p.Request.Role
	return p, &conclavev1.AddLimitedMemberRequest{
		Member: p.Request.Requester.Name, Role: wanted.Role, Environments: []string{wanted.Environment}, Service: wanted.Service, TtlSeconds: wanted.TtlSeconds,
	}, p.CheckReviewer(ctx)
}

// impliedByRequest makes the rules for adding a member apply to an approval.
func (s *Store) impliedByRequest(call *engine.Call, _ proto.Message) ([]engine.Subject, error) {
	actor, ok := call.Identity.(access.Actor)
	if !ok {
		return nil, access.ErrAnonymous
	}
	caller, from := actor.Acting()
	_, in, err := s.roleRequest(access.With(context.Background(), caller, access.Called{From: from}), call)
	if err != nil {
		return nil, err
	}
	return []engine.Subject{{Action: impact.None, Path: "sys/teams/" + call.Param("team"), Implies: []engine.ImpliedRequest{requestFor(call, in, in.Environments[0])}}}, nil
}

func (s *Store) applyRequest(ctx context.Context, call *engine.Call, decision *conclavev1.DecideApprovalRequest) (*conclavev1.MemberReport, error) {
	p, in, err := s.roleRequest(ctx, call)
	if err != nil {
		return nil, err
	}
	r, t, err := s.find(ctx, call, false)
	requester, failure := p.Proposer()
	if err := cmp.Or(err, failure); err != nil {
		return nil, err
	}
	if requester == nil {
		return nil, fault.New(fault.Precondition, "%s is disabled, or a break-glass order applies to them; deny the request", in.Member)
	}
	m, err := r.checkRequested(t, requester, p.Request.Role)
	if err != nil {
		return nil, err
	}
	out, err := r.newReport(m, t, in.Environments).giveLimited(in)
	if err != nil {
		return nil, err
	}
	return out, p.Use(ctx, call, decision.Comment)
}
