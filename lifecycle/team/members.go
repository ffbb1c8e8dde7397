package team

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Store) add(ctx context.Context, call *engine.Call, in *conclavev1.AddTeamMemberRequest) (*conclavev1.MemberReport, error) {
	return s.addMember(ctx, call, in, false)
}

// addMember remembers whether a configuration has declared the role.
func (s *Store) addMember(ctx context.Context, call *engine.Call, in *conclavev1.AddTeamMemberRequest, declared bool) (*conclavev1.MemberReport, error) {
	r, t, err := s.find(ctx, call, false)
	if err != nil {
		return nil, err
	}
	if rank(in.Role) < 0 {
		return nil, invalid("the role must be viewer, developer or admin")
	}
	environments, err := r.environments(t, in)
	if err != nil {
		return nil, err
	}
	for _, x := range t.roles(environments...) {
		if x.level == in.Role && !x.Limited() && r.groups.Group(x.Group) == nil {
			return nil, errIncomplete(x)
		}
	}
	m, err := r.findMember(in, joining)
	if err != nil {
		return nil, err
	}
	if !declared {
		if err := r.checkStaysLimited(t, m, environments); err != nil {
			return nil, err
		}
	}
	p := r.newReport(m, t, environments)
	for _, environment := range environments {
		if err := p.changeRole(environment, in.Role, declared); err != nil {
			return nil, err
		}
	}
	if declared {
		if err := r.declare(t, m, environments[0]); err != nil {
			return nil, err
		}
	}
	if slices.ContainsFunc(p.Roles, func(x *conclavev1.TeamMember) bool { return rank(x.PreviousRole) > rank(in.Role) }) {
		p.noteRoles(in.Role)
		err = cmp.Or(p.revokeEnrollmentTokens(), p.withdrawIssued(), p.noteAppCredentials())
	}
	return p.MemberReport, cmp.Or(err, p.audit())
}

// checkStaysLimited rejects a further environment for a member whose roles in the team are all
// limited, because there are no limits to keep there. A role through a group counts.
func (r *request) checkStaysLimited(t *team, m *member, environments []string) error {
	policies := r.policiesOf(m)
	var limited []role
	for _, x := range t.roles(t.Environments...) {
		switch {
		case x.Limited() && r.has(m, x):
			limited = append(limited, x)
		case !x.Limited() && slices.Contains(policies, x.name):
			return nil
		}
	}
	for _, environment := range environments {
		if len(limited) > 0 && !slices.ContainsFunc(limited, func(x role) bool { return x.environment == environment }) {
			return fault.New(fault.Precondition, "%s has only limited roles, such as %s in %s, and would get a permanent one for all services in %s; "+
				"specify its limits with --service and --ttl, or first remove the limited roles with 'conclave team remove'",
				m.name, limited[0].level, limited[0].environment+limited[0].Suffix(), environment)
		}
	}
	return nil
}

// changeRole keeps the limits of a member who has only a limited role. A declared role and an admin
// cannot have limits.
func (p *report) changeRole(environment, level string, declared bool) error {
	t, m := p.team, p.member
	current := slices.DeleteFunc(p.onlyLimited(t, m, environment), func(x role) bool { return x.Expired(p.call.Now) })
	switch {
	case len(current) != 1 || level == teams.Admin || declared:
		roles, err := p.assign(t, m, []string{environment}, level)
		p.Roles = append(p.Roles, roles...)
		return err
	case current[0].level == level:
		kept := p.membership(t, m, current[0])
		kept.PreviousRole = level
		p.Roles = append(p.Roles, kept)
		return nil
	case rank(current[0].level) > rank(level):
		p.repeatRemoval(t, m, environment, level, cmp.Or(current[0].Service, allServices))
	}
	if err := p.assignLimited(t.newLimited(environment, level, current[0].Limits)); err != nil {
		return err
	}
	return p.save(t)
}

// onlyLimited returns a member's direct roles in an environment, unless one of them has no limits.
func (r *request) onlyLimited(t *team, m *member, environment string) []role {
	held := slices.DeleteFunc(t.roles(environment), func(x role) bool { return !r.has(m, x) })
	if slices.ContainsFunc(held, func(x role) bool { return !x.Limited() }) {
		return nil
	}
	return held
}

// has reports whether a member has a role directly.
func (r *request) has(m *member, x role) bool {
	g := r.groups.Group(x.Group)
	return g != nil && (slices.Contains(g.Groups, m.id) || slices.Contains(g.Members(r.tx.View), m.id))
}

func (r *request) checkJoins(m *member) error {
	if m.entity != nil && m.entity.Disabled {
		return fault.New(fault.Precondition, "%s is disabled; an operator can run 'conclave write identity/entity/id/%s disabled=false'", m.name, advice.Quote(m.id))
	}
	if m.entity != nil && len(r.loginsOf(m.entity)) == 0 {
		return fault.New(fault.Precondition, "nobody can log in as the entity %s; specify the person as METHOD:NAME", m.name)
	}
	return nil
}

func (r *request) join(m *member, x role) error {
	if m.entity == nil {
		return r.Identities.Nest(r.tx, r.call.Now, m.id, x.Group)
	}
	return r.Identities.Join(r.tx, r.call.Now, m.id, x.Group)
}

// assign gives a member exactly one role in each environment, without limits. It lifts none.
func (r *request) assign(t *team, m *member, environments []string, level string) (all []*conclavev1.TeamMember, err error) {
	if err := r.checkJoins(m); err != nil {
		return nil, err
	}
	for _, environment := range environments {
		if limited := r.onlyLimited(t, m, environment); len(limited) > 0 {
			return nil, errDropsLimit(m, limited[0])
		}
		change, demoted := m.in(t, environment, level), false
		for _, x := range t.roles(environment) {
			has := r.has(m, x)
			if has && x.Limited() {
				all = append(all, r.removal(t, m, x))
			} else if has {
				change.PreviousRole = x.level
			}
			switch {
			case has && (x.level != level || x.Limited()):
				demoted = demoted || rank(x.level) > rank(level)
				err = cmp.Or(r.permitChange(x), r.leave(t, m, x))
			case !has && x.level == level && !x.Limited():
				err = cmp.Or(r.permitChange(x), r.permitGrant(t, x, m), r.join(m, x))
			}
			if err != nil {
				return nil, err
			}
		}
		if demoted {
			r.repeatRemoval(t, m, environment, level, "")
		}
		all = append(all, change)
	}
	return all, nil
}

func (r *request) leave(t *team, m *member, x role) error {
	g := r.groups.Group(x.Group)
	if x.Limited() && len(g.Groups)+len(g.Members(r.tx.View)) == 1 {
		return cmp.Or(r.deleteRole(t, x), r.save(t))
	}
	if m.entity == nil {
		return r.Identities.Unnest(r.tx, r.call.Now, m.id, x.Group)
	}
	return r.Identities.Leave(r.tx, r.call.Now, m.id, x.Group)
}

func (r *request) repeatRemoval(t *team, m *member, environment, above, service string) {
	for _, name := range r.namesOf(m) {
		r.repeatAs(engine.Write, routeOf(t.name, environment, "remove"), "member", name, "group", strconv.FormatBool(m.entity == nil), "above", above, "service", service)
	}
}

func (s *Store) remove(ctx context.Context, call *engine.Call, in *conclavev1.RemoveTeamMemberRequest) (*conclavev1.MemberReport, error) {
	r, t, err := s.find(ctx, call, in.DryRun)
	if err != nil {
		return nil, err
	}
	if in.Above != "" && in.Above != teams.Viewer && in.Above != teams.Developer {
		return nil, invalid("above must be viewer or developer")
	}
	if in.KeepRoles && !in.DryRun {
		return nil, invalid("keep_roles requires dry_run")
	}
	environments, err := r.environments(t, in)
	if err != nil {
		return nil, err
	}
	m, err := r.findMember(in, leaving)
	if err != nil {
		return nil, err
	}
	p, service := r.newReport(m, t, environments), strings.TrimPrefix(in.Service, t.name+"/")
	p.keepsRoles, p.covered = in.KeepRoles, slices.DeleteFunc(slices.Clone(t.Environments), func(e string) bool {
		return !slices.Contains(environments, e) && !r.mayWrite(policy.Update, routeOf(t.name, e, "remove"), "member")
	})
	if err := p.flushReaders(); err != nil {
		return nil, err
	}
	for _, x := range t.roles(environments...) {
		isSelected := !in.KeepRoles && rank(x.level) > rank(in.Above) && x.selectedBy(service)
		if isSelected && r.has(m, x) {
			if err := cmp.Or(r.permitChange(x), p.removeRole(t, x)); err != nil {
				return nil, err
			}
		}
	}
	if p.noteRoles(""); len(p.Roles) == 0 && !in.DryRun {
		next := "see 'conclave team show " + advice.Quote(t.name) + "'"
		if len(p.Remains) > 0 {
			var roles []string
			for _, x := range p.Remains {
				roles = append(roles, x.Detail)
			}
			next = "the member is " + strings.Join(roles, "; ") + ". To end a group's role, remove the person at the provider, or the group with --group"
		}
		return nil, fault.New(fault.NotFound, "nothing was removed, because %s has no direct role in %s; %s", m.name, strings.Join(environments, ", ")+teams.Limits{Service: service}.Suffix(), next)
	}
	if in.DryRun { // it is also the way to see the report
		if err := r.People.CheckAdmins(r.tx); err != nil {
			call.Warn("The removal would be rejected: %s", fault.From(err).Msg)
		}
	}
	if len(p.Remains) == 0 && m.entity != nil { // the person has left the team
		err = r.cancelProposals(func(app, proposer string) bool { return m.is(proposer) && strings.HasPrefix(app, t.name+"/") })
	}
	if err := cmp.Or(err, p.revokeEnrollmentTokens(), p.revokeLeases(), p.complete()); err != nil {
		return nil, err
	}
	for _, environment := range environments {
		r.repeatRemoval(t, m, environment, in.Above, service)
	}
	return p.MemberReport, p.audit()
}

func (p *report) removeRole(t *team, x role) error {
	p.Roles = append(p.Roles, p.removal(t, p.member, x))
	return cmp.Or(p.leave(t, p.member, x), p.undeclare(t, x))
}

func (r *request) cancelProposals(selected func(app, proposer string) bool) error {
	if r.dryRun {
		return nil
	}
	return r.Approvals.CancelProposals(r.ctx, r.call, selected)
}
