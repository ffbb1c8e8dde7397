package team

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/internal/accessreport"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/lifecycle/reach"
)

// A removal from a team revokes no token or certificate, so its report names those that reach the
// team without a role.

// reach returns the credentials of the person, or of the group's members.
func (p *report) reach() *reach.Reach {
	if p.reached == nil {
		p.reached = reach.Of(p.tx.View, p.call.Now, p.Tokens, reach.Subject{Is: p.includes, Suspects: p.suspects})
	}
	return p.reached
}

// suspects selects credentials that record no creator: the servers of the identities that the
// member administered, and certificates with the person's name.
func (p *report) suspects(c *reach.Credential) bool {
	if c.Kind != reach.Certificate {
		return false
	}
	e := p.member.entity
	isNamed := e != nil && (c.Name == e.Name || slices.ContainsFunc(p.loginsOf(e), func(l people.Login) bool { return l.Name == c.Name }))
	return isNamed || p.administeredApps[c.App] != nil
}

// noteCredentials lists each credential that still works, except for the enrollment tokens that
// revokeEnrollmentTokens has handled.
func (p *report) noteCredentials() error {
	for _, c := range p.reach().Damaged {
		p.omit(fmt.Sprintf("The %s %s, which cannot be read.", c.Kind, c.ID))
	}
	for _, c := range p.reach().Credentials {
		var err error
		switch identity := p.administeredApps[c.App]; {
		case c.Kind != reach.EnrollmentToken && p.isRejected(c):
			if p.team != nil || c.Relation != reach.Held { // offboarding says that it has disabled the person
				p.omit(ofDisabled)
			}
		case c.Kind == reach.Certificate && identity != nil:
			name, removal := describeIdentity(identity)
			p.remainUntil(removal, "server", "the server %s (certificate %s) of %s, which the member could enroll", c.Host, c.ID, name)
		case p.member.entity == nil:
		case c.Relation == reach.Held:
			err = p.noteHeld(c)
		case c.Kind != reach.EnrollmentToken:
			err = p.noteOfOthers(c)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

const ofDisabled = "Access that returns if an operator enables a disabled person again."

func (p *report) isDisabled(entity string) bool {
	e, _ := p.Identities.Find(p.unguarded(), entity) // a damaged record leaves the access listed
	return e != nil && e.Disabled
}

// isRejected reports whether a valid credential depends on a disabled person: its holder, the
// creator of a token in a namespace above, or the inviter.
func (p *report) isRejected(c *reach.Credential) bool {
	if c.Kind == reach.Token {
		caller, err := p.Tokens.Caller(p.tx.View, c.Record)
		return err == nil && caller.IsDisabled()
	}
	isDisabledInviter := func(who string) bool {
		id, isEntity := strings.CutPrefix(who, access.EntityIdentity)
		return c.Invitee != nil && isEntity && p.isDisabled(id)
	}
	return c.Holder != "" && p.isDisabled(c.Holder) || slices.ContainsFunc(c.Creators, isDisabledInviter)
}

// remainInvitation lists an invitation if it can be accepted.
func (p *report) remainInvitation(c *reach.Credential, r remedy, format string, args ...any) {
	if p.isRejected(c) {
		p.omit(ofDisabled)
	} else {
		p.remainUntil(r, "token", format, args...)
	}
}

// dropAccessOfDisabled removes the roles, policies and shares that a disabled member cannot use.
func (p *report) dropAccessOfDisabled() {
	listed := len(p.Remains)
	if p.member.entity.Disabled {
		p.Remains = slices.DeleteFunc(p.Remains, accessreport.IsOwnAccess)
	}
	if len(p.Remains) < listed {
		p.omit(ofDisabled)
	}
}

func (p *report) noteHeld(c *reach.Credential) error {
	offboard := p.byOperator(advice.Command("access offboard %s", p.Name))
	switch {
	case p.team == nil, c.Kind == reach.Token: // offboarding has disabled the entity, and notePolicies covers tokens
	case c.Invitee != nil && c.HasFullAccess:
		p.remainInvitation(c, offboard, "an invitation as an operator, which gives full access")
	case c.Invitee != nil:
		p.endOwnInvitation(c)
	case c.HasFullAccess:
		p.remainUntil(offboard, "certificate", "full access through an operator certificate")
	default:
		return p.noteOfOthers(c)
	}
	return nil
}

// noteOfOthers lists a credential that outlasts the person's roles.
func (p *report) noteOfOthers(c *reach.Credential) error {
	if reaches, err := p.reachesWith(c); !reaches {
		return err
	}
	name, origin, revocation := cmp.Or(c.Name, "without a name"), p.originOf(c), p.byOperator(c.Revocation)
	switch {
	case c.Kind == reach.Certificate && p.team == nil:
		p.remainUntil(revocation, "server", "the certificate %s, %s", name, origin)
	case c.Kind == reach.Token && c.App != "":
		revocation.first, revocation.needsOperator = "replace it on its platform", revocation.needsOperator && !p.coversApp(c.App)
		p.remainUntil(revocation, "token", "the service token %s of %s (%s), %s", name, path.Dir(c.App), path.Base(c.App), origin)
	default:
		p.remainUntil(revocation, string(c.Kind), "the %s %s, %s", c.Kind, name, origin)
	}
	return nil
}

// originOf says why a credential is listed. Its last creator has made it, with access from the
// earlier ones.
func (p *report) originOf(c *reach.Credential) string {
	switch c.Relation {
	case reach.Held:
		return "which the person has"
	case reach.Suspected:
		return "which has the person's name"
	}
	maker := c.Creators[len(c.Creators)-1]
	switch id, isEntity := strings.CutPrefix(maker, access.EntityIdentity); {
	case p.includes(maker):
		return "which the person created"
	case isEntity:
		return "which " + p.People.NameByID(p.unguarded(), p.call.Now, id) + " created, who got their login from the person"
	}
	return "which was created with a credential from the person"
}

// reachesWith reports whether a credential matters to the report.
func (p *report) reachesWith(c *reach.Credential) (bool, error) {
	if p.team == nil || c.HasFullAccess {
		return true, nil
	}
	if name, _, _ := strings.Cut(c.App, "/"); name == p.team.name { // its app may have no secret yet
		return true, nil
	}
	all, err := p.Policies.Parsed(p.tx.View, c.Policies)
	if c.Inline != nil {
		all = append(all, c.Inline)
	}
	return p.reaches(policy.New(all, nil)), err
}
