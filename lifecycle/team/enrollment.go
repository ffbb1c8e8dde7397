package team

import (
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/lifecycle/reach"
)

// revokeEnrollmentTokens revokes or lists the unused tokens and invitations that the person, or a
// member of the group, has created. Offboarding also revokes the person's own invitation.
func (p *report) revokeEnrollmentTokens() error {
	subject := reach.Subject{Is: p.includes, Suspects: func(c *reach.Credential) bool { return len(c.Creators) == 0 }}
	for _, c := range reach.Of(p.tx.View, p.call.Now, p.Tokens, subject, reach.EnrollmentToken).Credentials {
		var err error
		switch {
		case c.Relation == reach.Held && p.team != nil: // see endOwnInvitation
		case c.Invitee != nil:
			err = p.endCreatedInvitation(c)
		default:
			err = p.endEnrollmentToken(c)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// revokeUnused reports false if the token stays, as when the transaction has no more room.
func (p *report) revokeUnused(c *reach.Credential) bool {
	if p.RevokedEnrollmentTokens >= maxRevoked || p.keepsRoles {
		return false
	}
	p.tx.Delete(c.Record)
	p.RevokedEnrollmentTokens++
	p.repeatAs(engine.Delete, "sys/enrollment/tokens/"+c.ID)
	return true
}

func (p *report) endEnrollmentToken(c *reach.Credential) error {
	if p.coversApp(c.App) {
		isRemoved := p.team == nil || p.losesAdmin(strings.Split(c.App, "/")[2])
		if c.Relation != reach.Suspected && isRemoved && p.revokeUnused(c) {
			return nil
		}
	} else if reaches, err := p.reachesWith(c); !reaches || c.Relation == reach.Suspected {
		return err
	}
	p.remainUntil(p.byOperator(c.Revocation), "token", "an enrollment token by %s", c.CreatedBy)
	return nil
}

// losesAdmin reports whether the request removes a person's whole role, or an admin role in an
// environment. A removal that finds no role fails, so its dry run revokes nothing either.
func (p *report) losesAdmin(environment string) bool {
	return slices.Contains(p.scope, environment) && slices.ContainsFunc(p.Roles, func(x *conclavev1.TeamMember) bool {
		return p.member.entity != nil && !limitsOf(x).Limited() || x.PreviousRole == teams.Admin && x.Environment == environment
	})
}

// endCreatedInvitation revokes an invitation that gives only roles of the team, in an environment
// from which its creator is removed. The creator has seen it, and could accept it.
func (p *report) endCreatedInvitation(c *reach.Credential) error {
	if p.team == nil && p.revokeUnused(c) {
		return nil
	}
	invitee, err := p.Identities.Find(p.unguarded(), c.Holder)
	if err != nil {
		return err
	}
	isInScope := func(name string) bool {
		role, _ := teams.RoleOf(p.tx.View, name)
		return p.losesAdmin(role.Environment)
	}
	isOfTeam := p.team != nil && invitee != nil && p.isOnlyForTeam(c, invitee.AllPolicies())
	if isOfTeam && slices.ContainsFunc(invitee.AllPolicies(), isInScope) && p.revokeUnused(c) {
		p.call.Warn("This revokes the unused invitation of %s, which %s has seen. To invite them again, first remove them from the team", c.Name, c.CreatedBy)
		return nil
	}
	p.remainInvitation(c, p.byOperator(c.Revocation), "an unused invitation for %s, which %s has seen, and which gives that account to anyone who has it", c.Name, c.CreatedBy)
	return nil
}

// isOnlyForTeam takes the policies of an invitee.
func (p *report) isOnlyForTeam(c *reach.Credential, policies []string) bool {
	isOfOthers := func(policy string) bool { return !strings.HasPrefix(policy, "team."+p.team.name+".") }
	return c.Invitee.GetForTeam() && !slices.ContainsFunc(policies, isOfOthers)
}

// endOwnInvitation lists an invitation for the person that the removal does not revoke. Its holder
// would get each role that the person has or gains.
func (p *report) endOwnInvitation(c *reach.Credential) {
	keepsRole := slices.ContainsFunc(p.Remains, func(x *conclavev1.RemainingAccess) bool { return x.Kind == "role" })
	if keepsRole || !p.isOnlyForTeam(c, p.policiesOf(p.member)) || !p.revokeUnused(c) {
		p.remainInvitation(c, p.byOperator(c.Revocation), "an unused invitation by %s, which gives the person's account to anyone who has it", c.CreatedBy)
	}
}
