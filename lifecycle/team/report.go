package team

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/lifecycle/reach"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
	"github.com/conclave-secrets/conclave/lifecycle/servers"
)

// report collects what a change of a member's access did, and what it left.
type report struct {
	*request
	*conclavev1.MemberReport
	member *member
	// scope are the environments of the team in which the request changes roles, and covered those
	// that the report is about. Offboarding has no team.
	team           *team
	scope, covered []string
	// keepsRoles makes the report say how things are, and not how a removal would leave them.
	keepsRoles bool
	// kept are the environments in which the member still has a role without limits.
	kept []string
	// people are the entity IDs of the person or of the group's members, including merged ones.
	people []string
	// stale are the places in which the member has lost a role that a configuration has declared.
	stale []string
	// administeredApps are the identities that the member could use, by the value of
	// Certificate.App.
	administeredApps map[string]*conclavev1.App
	reached          *reach.Reach
}

func (r *request) newReport(m *member, t *team, scope []string) *report {
	p := &report{
		request: r, MemberReport: &conclavev1.MemberReport{Name: m.name}, member: m, team: t, scope: scope, covered: scope, people: r.peopleOf(m),
		administeredApps: map[string]*conclavev1.App{},
	}
	if m.entity != nil {
		p.EntityId = m.id
	}
	return p
}

// maxListed bounds each list of a report.
const maxListed = 2000

func (p *report) remain(kind, format string, args ...any) {
	p.remainUntil(remedy{}, kind, format, args...)
}

// remedy is the command that removes some access.
type remedy struct {
	command string
	// first completes "..., and run COMMAND". It can be empty.
	first         string
	needsOperator bool
}

// byOperator returns a remedy that no team role permits.
func (p *report) byOperator(command string) remedy {
	return remedy{command: command, needsOperator: p.team != nil && !p.isOperator(p.team.roles(p.team.Environments[0])[0])}
}

func (p *report) remainUntil(r remedy, kind, format string, args ...any) {
	x := &conclavev1.RemainingAccess{Kind: kind, Summary: fmt.Sprintf(format, args...), Command: r.command, NeedsOperator: r.needsOperator}
	run := "; run"
	if r.first != "" {
		x.Summary, run = x.Summary+"; "+r.first, ", and run"
	}
	if r.needsOperator {
		run = "; an operator can run"
	}
	x.Detail = x.Summary
	if r.command != "" {
		x.Detail += run + " '" + r.command + "'"
	}
	if len(p.Remains) == maxListed {
		p.omit("More access remains than the report can list.")
	} else if !slices.ContainsFunc(p.Remains, func(other *conclavev1.RemainingAccess) bool { return other.Detail == x.Detail }) {
		p.Remains = append(p.Remains, x)
	}
}

func (p *report) omit(lines ...string) {
	for _, line := range lines {
		if !slices.Contains(p.NotCovered, line) {
			p.NotCovered = append(p.NotCovered, line)
		}
	}
}

func (p *report) audit() error {
	if p.member.entity == nil {
		p.call.Audit("group_id", p.member.id)
	} else {
		p.call.Audit("target_entity_id", p.member.id)
	}
	p.call.Audit("member_name", p.Name)
	return p.auditRoles(p.Roles)
}

// coversApp takes OWNER/NAME/ENVIRONMENT.
func (p *report) coversApp(id string) bool {
	parts := strings.Split(id, "/")
	return p.team == nil || len(parts) >= 3 && parts[0] == p.team.name && slices.Contains(p.covered, parts[2])
}

func (p *report) coversSecret(path string) bool {
	m, inside := p.Mounts.Of(p.tx.View, path)
	if p.team == nil || m == nil {
		return p.team == nil
	}
	name, environment := teams.Of(p.tx.View, m.Prefix+inside)
	isOtherMount := m.IsKV() && path != p.team.Mount+"/"+inside
	return name == p.team.name && !isOtherMount && slices.Contains(p.covered, environment)
}

// complete adds what a removed member knows and can still use. It notes only the gaps that this
// report has; the manual lists what no report covers.
func (p *report) complete() error {
	if p.team != nil {
		if others := access.Difference(p.team.Environments, p.covered); len(others) > 0 {
			p.omit("The environments that you do not manage: " + strings.Join(others, ", ") + ".")
		}
	}
	if p.member.entity == nil {
		p.omit("What the group's members read, created or keep. For one person, run '" + advice.Command("team remove %s NAME --dry-run", p.team.name) + "'.")
		return cmp.Or(p.noteAppCredentials(), p.noteCredentials(), p.noteSessions(p.covered))
	}
	isOfProvider := func(l people.Login) bool { return !l.Engine.Auth.UserNames }
	if p.team != nil && slices.ContainsFunc(p.loginsOf(p.member.entity), isOfProvider) {
		p.omit("Roles that the person gets through a group at a later login.")
	}
	if all, _ := p.tx.Root().Within(); p.team == nil && len(all) != 1 {
		p.omit("Other namespaces. Repeat the command in each one in which the person has a login.")
	}
	p.noteStale()
	err := cmp.Or(p.noteAppCredentials(), p.noteCredentials(), p.notePolicies(), p.noteKnown(), p.noteShares(), p.noteSyncs(), p.noteCaches(), p.noteSessions(p.covered))
	if p.team != nil { // offboarding lists no own access
		p.dropAccessOfDisabled()
	}
	return err
}

// noteRoles lists the member's remaining roles in the team that are above a level.
func (p *report) noteRoles(above string) {
	var memberships []identity.Membership
	canLogIn := p.member.entity == nil || !p.member.entity.Disabled
	if e := p.member.entity; e != nil {
		memberships = p.groups.Memberships(e.Access())
	}
	for _, x := range p.team.roles(p.team.Environments...) {
		if rank(x.level) <= rank(above) || x.Expired(p.call.Now) {
			continue
		}
		before := len(p.Remains)
		if p.has(p.member, x) && !slices.ContainsFunc(p.Roles, func(c *conclavev1.TeamMember) bool { return c.Environment == x.environment && limitsOf(c) == x.Limits }) {
			p.remain("role", "%s in %s", x.level, x.environment+x.Suffix())
		}
		for _, m := range memberships {
			gives := slices.ContainsFunc(m.Groups, func(g identity.GroupPolicies) bool { return slices.Contains(g.Policies, x.name) })
			if first := m.Groups[0].ID; gives && first != x.Group {
				p.remain("role", "%s in %s, through the group %s", x.level, x.environment+x.Suffix(), p.group(first).name)
			}
		}
		if len(p.Remains) > before && !x.Limited() && canLogIn {
			p.kept = append(p.kept, x.environment)
		}
	}
}

// notePolicies lists the policies that reach the team's secrets without a membership.
func (p *report) notePolicies() error {
	if p.team == nil {
		return nil
	}
	held, err := p.holdingsOf(p.member)
	if err != nil {
		return err
	}
	others, err := p.otherPolicies(p.team, held.certain)
	names := slices.DeleteFunc(held.direct, func(name string) bool { return name != access.Root && p.team.generated[name].Group == "" })
	for _, other := range others {
		if p.reaches(policy.New([]*policy.Policy{other}, held.subject)) {
			names = append(names, other.Name)
		}
	}
	for _, name := range names {
		p.remain("policy", "access to the team's secrets through the policy %s; ask an operator to remove it", name)
	}
	return err
}

func (p *report) reaches(acl *policy.ACL) bool {
	allows := func(path string, environments ...string) bool {
		return acl.Capabilities(path, p.call.Now, environments...)&(policy.Read|policy.Update|policy.Patch|policy.Delete) != 0
	}
	for at, m := range p.mounted {
		if at == p.team.Mount {
			for record, x := range p.tx.View.Scan(m.Prefix+p.team.name+"/", "") {
				if allows(at+"/data/"+record[len(m.Prefix):], x.Environment) {
					return true
				}
			}
		} else if route := staticRoutes[m.Engine.Type].credentials; route != "" && m.Secrets() {
			for name := range m.Engine.Credentials.Scan(p.unguarded().Below(m.Prefix), "") {
				if p.team.ruledEnvironment(at, m, name) != "" && allows(at+route+path.Base(name)) {
					return true
				}
			}
		}
	}
	return false
}

// noteShares lists received shares. Those that the person gave stop working with their access.
func (p *report) noteShares() error {
	shares, err := p.Sharing.Active(p.tx.View, p.call.Now)
	for _, s := range shares {
		if p.team != nil && p.member.is(s.Receiver) && p.coversSecret(s.Secret) {
			p.remainUntil(remedy{command: advice.Command("share delete %s --with %s", s.Secret, p.Name)},
				"share", "%s, through a share by %s until %s", journal.TitleOfPath(p.team.name, s.Secret), s.Giver, span.Date(s.Expires))
		}
	}
	return err
}

func (p *report) noteSyncs() error {
	syncs, err := secretsync.All(p.tx.View)
	for _, y := range syncs {
		if !p.member.is(y.Author.GetEntityId()) {
			continue
		}
		if t := p.team; t != nil {
			source, own := strings.TrimRight(y.Settings.GetPath(), "/*")+"/", t.Mount+"/"+t.name+"/"
			if !strings.HasPrefix(source, own) && !strings.HasPrefix(own, source) {
				continue
			}
		}
		p.remain("sync", "the copies made by the sync %s, which needs the person's access; see '%s'", y.Name, advice.Command("sync show %s", y.Name))
	}
	return err
}

func (p *report) noteCaches() error {
	caches, err := servers.Caches(p.tx.View, p.call.Now)
	for _, c := range caches {
		if p.member.is(c.Who.GetEntityId()) && p.coversApp(c.App()) {
			p.remain("cache", "an encrypted cache of %s on %s, which starts programs until %s; replace its values", c.App(), c.Cache.Host, span.Date(c.Cache.Expires.AsTime()))
		}
	}
	warning, failure := servers.Unrecorded(p.tx.View, p.call.Now)
	if warning != "" {
		p.omit(warning)
	}
	return cmp.Or(err, failure)
}
