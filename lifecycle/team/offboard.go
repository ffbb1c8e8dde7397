package team

import (
	"cmp"
	"context"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxRevoked keeps the tokens of each kind within a transaction.
const maxRevoked = state.MaxChanged / 4

func (s *Store) offboard(ctx context.Context, call *engine.Call, in *conclavev1.OffboardRequest) (*conclavev1.MemberReport, error) {
	r, err := s.begin(ctx, call, in.DryRun)
	if err != nil {
		return nil, err
	}
	m, err := r.findPerson(in.Person, offboarding)
	if err != nil {
		return nil, err
	}
	if r.by.Entity != nil && m.is(r.by.Entity.ID) {
		return nil, fault.New(fault.Precondition, "you cannot offboard yourself; ask another operator")
	}
	p := r.newReport(m, nil, nil)
	if err := p.flushReaders(); err != nil {
		return nil, err
	}
	var loaded []*team
	for _, name := range r.teamNames() {
		t, err := r.load(name)
		if err != nil {
			return nil, err
		}
		loaded = append(loaded, t)
		for _, x := range t.roles(t.Environments...) {
			if !r.has(m, x) {
				continue
			}
			if err := p.removeRole(t, x); err != nil {
				return nil, err
			}
		}
	}
	err = r.cancelProposals(func(_, proposer string) bool { return m.is(proposer) })
	if err := cmp.Or(err, m.entity.Disable(r.tx, call.Now), p.revokeTokens(), p.revokeAllLeases(loaded), p.revokeEnrollmentTokens(), p.noteLogins(), p.complete()); err != nil {
		return nil, err
	}
	if lost, _ := r.People.LosingAdmins(r.tx); lost != "" { // a damaged record must not block an offboarding
		call.Warn("This leaves %s without an admin; add one with %s", lost, people.AddAdmin)
	}
	for _, name := range r.namesOf(m) {
		r.repeatAs(engine.Write, people.OffboardPath, "person", name)
	}
	return p.MemberReport, cmp.Or(p.audit(), r.journal(&journal.Entry{Object: m.name, Detail: "offboarded"}))
}

func (p *report) revokeTokens() error {
	return p.eachToken(func(path string, t *peerv1.TokenRecord) {
		switch own := p.member.is(t.EntityId); {
		case own && p.RevokedTokens < maxRevoked:
			p.tx.Delete(path)
			p.RevokedTokens++
		case own:
			p.remain("token", "more tokens, which are rejected while the entity is disabled; repeat the command to revoke them")
		}
	})
}

// noteLogins names the person's accounts, and the namesakes who still have access.
func (p *report) noteLogins() error {
	logins, names := p.loginsOf(p.member.entity), []string{p.member.entity.Name}
	if len(logins) == 0 {
		p.call.Warn("The entity %s has no alias, so no login is affected; specify a login as METHOD:NAME", p.member.entity.Name)
	}
	for _, l := range logins {
		if identity.HasUser(p.tx.View, l.Mount, l.Name) {
			p.remainUntil(remedy{command: advice.Command("delete %s", "auth/"+l.Path+"/"+p.recordOf(l))}, "login", "the user %s, who cannot log in", l)
		} else if !l.Engine.Auth.UserNames {
			p.remain("login", "the account %s, which cannot log in here; disable it at the provider", l)
		}
		names = append(names, l.Name)
	}
	for _, name := range access.Sorted(names) {
		if err := p.noteNamesakes(name); err != nil {
			return err
		}
	}
	return nil
}

// noteNamesakes lists the enabled people who have a name. They can be other people, so
// they are never disabled automatically.
func (p *report) noteNamesakes(name string) error {
	note := func(other string) {
		p.remainUntil(remedy{first: "check that this is the same person", command: advice.Command("access offboard %s", other)}, "login", "%s is not disabled", other)
	}
	all, err := p.People.Find(p.tx, p.call.Now, name)
	possible, _, _ := p.candidates(name) // an invalid name has none
	for _, l := range possible {
		isKnown := slices.ContainsFunc(all, func(m *people.Match) bool { return m.HasLogin(l.String()) })
		if l.Engine.Auth.DirectoryNames && name != "entity_"+p.member.id && !isKnown {
			note(l.String())
		}
	}
	for _, m := range all {
		if m.ID != p.member.id && m.Enabled() && !m.IsBareCertificate() { // noteCredentials lists bare certificates
			note(p.People.Display(p.tx, p.call.Now, m))
		}
	}
	return err
}
