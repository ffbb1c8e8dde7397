package team

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func issues(level string) bool { return rank(level) >= rank(teams.Developer) }

// ownsRole reports whether a role of a secrets engine belongs to one of the environments.
func (t *team) ownsRole(name string, environments []string) bool {
	owner, environment := teams.ClaimRole(name)
	return owner == t.name && slices.Contains(environments, environment)
}

// issuingMounts is staticMounts for the roles that issue credentials.
func (r *request) issuingMounts() map[string]reference.Issuer {
	all := map[string]reference.Issuer{}
	for _, i := range reference.Issuers {
		if i.Kind == reference.Token || r.mounted[i.Engine] == nil && r.tx.View.Index(state.NamespacesPrefix+i.Engine) == nil {
			all[i.Engine] = i
		}
		for at, m := range r.mounted {
			if m.Secrets() && m.Engine.Type == i.Engine && pathForm.MatchString(at) {
				all[at] = i
			}
		}
	}
	return all
}

func (r *request) issuingRules(t *team, x role, write func(path string, labeled bool, capabilities ...string)) {
	if !t.ShortLived || !issues(x.level) {
		return
	}
	mounts := r.issuingMounts()
	for _, at := range slices.Sorted(maps.Keys(mounts)) {
		own := at + "/" + mounts[at].Route + t.name + "." + x.environment + ".*"
		issuingRule(own, mounts[at], own, write)
	}
}

func issuingRule(path string, i reference.Issuer, leases string, write func(string, bool, ...string)) {
	if write(path, false, access.CapabilityOf(engine.Verb(i.Verb)).String()); i.Leased {
		write("sys/leases/revoke/"+leases, false, "update")
	}
}

// setShortLived applies the setting, which may be nil, and lists the roles that members can use.
func (r *request) setShortLived(t *team, on *bool, out *conclavev1.WriteTeamResponse) (err error) {
	switch {
	case on == nil:
	case *on:
		t.ShortLived = true
		err = r.warnOfOverrides(t)
	case t.ShortLived:
		r.call.Warn("The members' leases are revoked. Apps keep using the roles that their variables refer to")
		err = r.revokeMembersLeases(t, t.Environments...)
		t.ShortLived = false
	}
	if t.ShortLived {
		out.ShortLivedRoles = r.issuingRoles(t, t.Environments)
	}
	return err
}

// issuingRoles returns the paths at which the existing roles of some environments issue.
func (r *request) issuingRoles(t *team, environments []string) (paths []string) {
	for at, i := range r.issuingMounts() {
		prefix := idtoken.RolesPrefix
		if m := r.mounted[at]; m != nil && m.Secrets() {
			prefix = m.Prefix + m.Engine.Credentials.RolePrefix
		} else if i.Kind != reference.Token {
			continue
		}
		for record := range r.tx.View.Scan(prefix+t.name+".", "") {
			if name := record[len(prefix):]; t.ownsRole(name, environments) {
				paths = append(paths, at+"/"+i.Route+name)
			}
		}
	}
	return access.Sorted(paths)
}

// warnOfOverrides covers the current members, whom permitGrant checked without the new rules.
func (r *request) warnOfOverrides(t *team) error {
	var text strings.Builder
	for _, x := range t.roles(t.Environments...) {
		if x.level == teams.Developer && !x.Limited() {
			r.issuingRules(t, x, func(path string, _ bool, capabilities ...string) {
				fmt.Fprintf(&text, "path %q { capabilities = %q }\n", path, capabilities)
			})
		}
	}
	added, err := policy.Parse(t.name, []byte(text.String()))
	if err != nil {
		return err
	}
	var names []string
	for record := range r.tx.View.Scan(access.PoliciesPrefix, "") {
		names = append(names, record[len(access.PoliciesPrefix):])
	}
	others, err := r.otherPolicies(t, names)
	for i := range others {
		if rule := added.OverriddenLimit(others[i:i+1], r.call.Now); rule != nil {
			r.call.Warn("For developers and admins, the team's rules take precedence over the restriction of %q in the policy %s", rule.Path, rule.Policy)
		}
	}
	return err
}

// revokeMembersLeases is for environments whose members all lose access.
func (r *request) revokeMembersLeases(t *team, environments ...string) error {
	return r.revoke(t, environments, new(uint32), func(e *access.Entity) bool {
		return slices.ContainsFunc(e.Policies, func(name string) bool { return strings.HasPrefix(name, "team."+t.name+".") })
	})
}

// lostEnvironments are those in which the member has lost a role that issues credentials.
func (p *report) lostEnvironments() (environments []string) {
	for _, x := range p.Roles {
		if issues(x.PreviousRole) && !issues(x.Role) {
			environments = append(environments, x.Environment)
		}
	}
	return environments
}

func (p *report) revokeLeases() error {
	return p.revoke(p.team, p.lostEnvironments(), &p.RevokedLeases, func(e *access.Entity) bool {
		return p.includes(e.ID) || slices.ContainsFunc(e.Subject.Groups, func(g policy.Named) bool { return g.ID == p.member.id })
	})
}

// revokeAllLeases is for an offboarded person. The leases would also expire with the tokens, but
// nobody would learn of a failure.
func (p *report) revokeAllLeases(all []*team) error {
	if all = slices.DeleteFunc(all, func(t *team) bool { return !t.ShortLived }); len(all) == 0 {
		return nil
	}
	return p.awaitRevocation(&p.RevokedLeases, func(e *access.Entity) bool { return p.includes(e.ID) }, func(name string) bool {
		return slices.ContainsFunc(all, func(t *team) bool { return t.ownsRole(name, t.Environments) })
	})
}

func (r *request) revoke(t *team, environments []string, revoked *uint32, holders func(*access.Entity) bool) error {
	if !t.ShortLived || len(environments) == 0 {
		return nil
	}
	environments = slices.Clone(environments)
	return r.awaitRevocation(revoked, holders, func(name string) bool { return t.ownsRole(name, environments) })
}

// awaitRevocation makes the request wait for the revocations. A failure is a warning, because the
// member is already removed, and the caller needs the report.
func (r *request) awaitRevocation(revoked *uint32, holders func(*access.Entity) bool, roles func(name string) bool) error {
	leases := &lease.Revocation{Store: r.Leases, Holders: holders, Roles: roles}
	err := leases.Begin(r.tx, r.call.Now)
	if *revoked = uint32(leases.Count()); r.dryRun {
		return err
	}
	r.call.Audit("leases", fmt.Sprint(*revoked))
	r.tx.Await(func(ctx context.Context) ([]string, error) {
		warnings, err := leases.Finish(ctx)
		if *revoked = uint32(leases.Count()); err != nil {
			*revoked, warnings = 0, []string{"The revocation of leases is not complete: " + fault.From(err).Msg}
		}
		return append(r.tx.Warnings(), warnings...), nil // a review removes several members at once
	})
	return err
}

// withdrawIssued is for a demotion. It revokes the member's leases, and lists what has none.
func (p *report) withdrawIssued() error {
	lost := p.lostEnvironments()
	if !p.team.ShortLived || len(lost) == 0 {
		return nil
	}
	if err := p.flushReaders(); err != nil {
		return err
	}
	err := cmp.Or(p.revokeLeases(), p.noteSessions(lost))
	for _, line := range p.NotCovered { // clients take that field to mean that reads were searched
		p.call.Warn("Not covered: %s", line)
	}
	p.NotCovered = nil
	return err
}

// noteSessions lists the roles whose identity tokens the member has obtained.
func (p *report) noteSessions(environments []string) error {
	if p.team != nil && p.team.ShortLived {
		p.omit("Certificates from the team's PKI roles, and AWS sessions that could not be revoked. They work until they expire.")
	}
	for record := range p.tx.View.Scan(readers.Prefix+idtoken.RolesPrefix, "") {
		name := path.Base(record)
		if p.team != nil && !p.team.ownsRole(name, environments) {
			continue
		}
		switch h, err := p.Readers.History(p.tx.View, idtoken.RolesPrefix+name); {
		case err != nil:
			return err
		case slices.ContainsFunc(h.Readers, func(r readers.Reader) bool {
			return p.includes(r.Who.GetEntityId()) || slices.ContainsFunc(r.Who.GetCreators(), p.includes)
		}):
			p.remain("session", "%s", idtoken.Residual(name))
		case !h.ForgottenLast.IsZero():
			p.omit(fmt.Sprintf("Earlier identity tokens of the role %s, which has had more than %d callers.", name, readers.Most))
		}
	}
	return nil
}
