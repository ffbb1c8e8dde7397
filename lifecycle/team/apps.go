package team

import (
	"fmt"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

// administered reports whether the member has set up an identity or got one of its credentials, or
// could do so until this request.
func (p *report) administered(a *conclavev1.App) bool {
	return slices.Contains(p.policiesOf(p.member), teams.RoleName(a.Owner, a.Environment, teams.Admin)) || slices.ContainsFunc(app.Issuers(p.tx.View, a), p.includes)
}

func (p *report) includes(who string) bool {
	return slices.Contains(p.people, strings.TrimPrefix(who, access.EntityIdentity))
}

// describeIdentity names an identity, and says how to revoke its credentials.
func describeIdentity(a *conclavev1.App) (string, remedy) {
	service, id := a.Owner+"/"+a.Name, app.IdentityID(a)
	return fmt.Sprintf("%s (%s), identity %s", service, a.Environment, id),
		remedy{first: "replace the identity", command: advice.For(service, a.Environment, "").Command("app identity remove") + " --id " + advice.Quote(id)}
}

// noteAppCredentials lists the workloads and SecretIDs of the identities that the member
// administered, because older SecretIDs and enrolled certificates do not record who requested them.
func (p *report) noteAppCredentials() error {
	for at, index := range p.tx.View.Scan(app.Prefix, "") {
		id := at[len(app.Prefix):]
		if !p.coversApp(id) && len(app.IndexOf(index).Workloads) == 0 {
			continue
		}
		record, err := state.Read(p.unguarded(), at, new(peerv1.AppRecord))
		if err != nil {
			return err
		}
		for _, x := range append([]*peerv1.AppRecord{record}, record.Further...) {
			p.noteAdminWorkload(x.App)
			if p.coversApp(id) && p.administered(x.App) {
				p.administeredApps[path.Join(id, x.App.IdentityId)] = x.App
				if err := p.noteIdentity(x.App); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// noteAdminWorkload is for a job that applies a team's configuration. Conclave cannot tell who can
// change its code.
func (p *report) noteAdminWorkload(a *conclavev1.App) {
	isAdmin := slices.ContainsFunc(a.Policies, func(name string) bool {
		role, isRole := teams.RoleOf(p.tx.View, name)
		return isRole && role.Level == teams.Admin && (p.team == nil || role.Team == p.team.name)
	})
	name, _ := describeIdentity(a)
	if isAdmin && a.Subject != "" {
		p.remain("login", "the workload %s of %s, which is a team admin; if the member can change its code, remove them there too", a.Subject, name)
	}
}

func (p *report) noteIdentity(a *conclavev1.App) error {
	name, removal := describeIdentity(a)
	if a.Subject != "" {
		ifControlled := remedy{first: "if they control it, " + removal.first, command: removal.command}
		p.remainUntil(ifControlled, "login", "the workload %s of %s, which the member could choose", a.Subject, name)
	}
	m := p.mounted[mount.Auth+a.AuthPath]
	if m == nil || m.Engine.Auth.Roles == nil || m.Engine.Auth.Roles.Proofs == nil || p.tx.View.Index(m.Prefix+m.Engine.Auth.Roles.Prefix+a.Role) == nil {
		return nil
	}
	proofs, err := m.Engine.Auth.Roles.Proofs(p.unguarded().Below(m.Prefix), m.Engine.Auth.Roles.Prefix+a.Role)
	if len(proofs) > 0 {
		p.remainUntil(removal, "secret-id", "SecretIDs of %s, which the member could issue: %d", name, len(proofs))
	}
	return err
}
