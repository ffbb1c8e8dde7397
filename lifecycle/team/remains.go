package team

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/policy"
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
		case c.Kind == reach.Certificate && identity != nil:
			name, advice := describeIdentity(identity)
			p.remain("server", "the server %s (certificate %s) of %s, which the member could enroll; %s", c.Host, c.ID, name, advice)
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

func (p *report) noteHeld(c *reach.Credential) error {
	const offboard = "an operator can run 'conclave access offboard %s'"
	switch {
	case p.team == nil, c.Kind == reach.Token: // offboarding has disabled the entity, and notePolicies covers tokens
	case c.Invitee != nil && c.HasFullAccess:
		p.remain("token", "an invitation as an operator, which gives full access; "+offboard, p.Name)
	case c.Invitee != nil:
		p.endOwnInvitation(c)
	case c.HasFullAccess:
		p.remain("certificate", "full access through an operator certificate; "+offboard, p.Name)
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
	switch name := cmp.Or(c.Name, "without a name"); {
	case c.Kind == reach.Certificate && p.team == nil:
		p.remain("server", "the certificate %s, which the person created or is named in; run '%s'", name, c.Revocation)
	case c.Kind == reach.Certificate:
		p.remain("certificate", "the certificate %s, which the person has, created or is named in; run '%s'", name, c.Revocation)
	case c.Kind == reach.Token && c.App != "":
		p.remain("token", "the service token %s of %s (%s), which the person created; replace it on its platform, and run '%s'", name, path.Dir(c.App), path.Base(c.App), c.Revocation)
	default:
		p.remain(string(c.Kind), "the %s %s, which the person created; an operator can run '%s'", c.Kind, name, c.Revocation)
	}
	return nil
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
