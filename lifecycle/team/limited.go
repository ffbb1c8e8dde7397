package team

import (
	"cmp"
	"context"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/teamwords"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

const (
	// maxLimited keeps the removal of a team within a transaction.
	maxLimited = 200
	maxDays    = 366
	// allServices selects a limited role without a service.
	allServices = "*"
)

func limitsOf(m *conclavev1.TeamMember) teams.Limits {
	return teams.Limits{Service: m.Service, Expires: m.Expires.GetSeconds()}
}

// selectedBy takes the service of a removal.
func (x role) selectedBy(service string) bool {
	return service == "" || x.Limited() && service == cmp.Or(x.Service, allServices)
}

func checkLimits(in *conclavev1.AddLimitedMemberRequest) error {
	switch {
	case in.Role != teams.Viewer && in.Role != teams.Developer:
		return invalid("a limited role must be viewer or developer, because an admin could create credentials that outlast it")
	case in.Service == "" && in.TtlSeconds == 0:
		return invalid("specify a service, a duration, or both")
	case in.TtlSeconds > maxDays*86400:
		return invalid("a temporary role can last at most %d days", maxDays)
	}
	return nil
}

func (s *Store) addLimited(ctx context.Context, call *engine.Call, in *conclavev1.AddLimitedMemberRequest) (*conclavev1.MemberReport, error) {
	r, t, err := s.find(ctx, call, in.DryRun)
	if err != nil {
		return nil, err
	}
	environments, err := r.environments(t, in)
	if err := cmp.Or(err, checkLimits(in)); err != nil {
		return nil, err
	}
	m, err := r.findMember(in, joining)
	if err != nil {
		return nil, err
	}
	p := r.newReport(m, t, environments)
	if err := p.removeWider(in.Role, r.limitsIn(t, in)); err != nil {
		return nil, err
	}
	return p.giveLimited(in)
}

func (r *request) limitsIn(t *team, in *conclavev1.AddLimitedMemberRequest) teams.Limits {
	l := teams.Limits{Service: strings.TrimPrefix(in.Service, t.name+"/")}
	if in.TtlSeconds != 0 {
		l.Expires = r.call.Now.Unix() + int64(in.TtlSeconds)
	}
	return l
}

// removeWider removes the member's roles for all services that would make a new limited role
// pointless. A lower role stays.
func (p *report) removeWider(level string, l teams.Limits) error {
	for _, old := range p.team.roles(p.scope...) {
		isWider := !old.Limited() || old.Service == "" && l.Service != "" && l.Expires != 0
		if !isWider || rank(old.level) < rank(level) || !p.has(p.member, old) {
			continue
		}
		if err := cmp.Or(p.permitChange(old), p.removeRole(p.team, old)); err != nil {
			return err
		}
		if old.Limited() {
			p.repeatRemoval(p.team, p.member, old.environment, "", allServices)
		} else {
			p.repeatRemoval(p.team, p.member, old.environment, below(old.level), "")
		}
	}
	if len(p.Roles) == 0 {
		return nil
	}
	return cmp.Or(p.revokeEnrollmentTokens(), p.noteAppCredentials())
}

func (r *request) checkService(t *team, service, environment string) error {
	if !slices.Contains(servicesIn(r.tx.View, t.name, environment), t.name+"/"+service) {
		return fault.New(fault.NotFound, "the team has no service %.80q in %s; see 'conclave env services'", service, environment)
	}
	if variables.IsSet(r.tx.View, t.name+"/"+service+"/"+environment) {
		return invalid("a role cannot be limited to a shared set, because its variables reach other services; name one of those, or omit the service")
	}
	return nil
}

func (t *team) newLimited(environment, level string, l teams.Limits) role {
	return role{generated{Limits: l}, teams.RoleName(t.name, environment, level) + "." + state.NewID(), environment, level}
}

func (p *report) giveLimited(in *conclavev1.AddLimitedMemberRequest) (*conclavev1.MemberReport, error) {
	t, l := p.team, p.limitsIn(p.team, in)
	for _, e := range p.scope {
		if in.Service != "" {
			if err := p.checkService(t, l.Service, e); err != nil {
				return nil, err
			}
		}
		x := t.newLimited(e, in.Role, l)
		x.Additive = in.Additive
		if err := p.assignLimited(x); err != nil {
			return nil, err
		}
	}
	if len(t.generated)-len(levels)*len(t.Environments) > maxLimited {
		return nil, fault.New(fault.Exhausted, "a team can have at most %d limited roles; remove expired ones with 'conclave team remove'", maxLimited)
	}
	p.noteRoles("")
	return p.MemberReport, cmp.Or(p.save(t), p.withdrawExcess(in.Role, l), p.audit())
}

// withdrawExcess treats a lower, shorter or narrower role as a removal of the one that it replaces.
func (p *report) withdrawExcess(level string, l teams.Limits) error {
	narrowed := false
	for _, old := range p.Roles {
		isShorter := l.Expires != 0 && (old.Expires == nil || old.Expires.Seconds > l.Expires)
		if rank(old.PreviousRole) > rank(level) || isShorter || old.Service != l.Service {
			narrowed = true
			p.repeatRemoval(p.team, p.member, old.Environment, "", cmp.Or(l.Service, allServices))
		}
	}
	if !narrowed {
		return nil
	}
	return p.withdrawIssued()
}

// assignLimited creates a role, and replaces the member's limited role for the same service. The
// caller must be able to give the whole role, so that an operator's edits of it are not bypassed.
func (p *report) assignLimited(x role) (err error) {
	t, m := p.team, p.member
	replacesReleased := slices.ContainsFunc(t.roles(x.environment), func(old role) bool {
		isReplaced := old.Limited() && old.Service == x.Service && p.has(m, old)
		return isReplaced && !old.Additive
	})
	if !replacesReleased {
		x.Additive = true
	}
	err = p.checkOverlap(x)
	for _, old := range t.roles(x.environment) {
		switch members, failure := p.membersOf(old); {
		case !old.Limited():
		case failure == nil && len(members) == 0: // its entity or group was deleted
			err = cmp.Or(err, p.deleteRole(t, old))
		case old.Service == x.Service && p.has(m, old):
			err = cmp.Or(err, p.permitChange(old), p.removeRole(t, old))
		}
	}
	if err := cmp.Or(err, p.checkJoins(m), p.permitChange(t.roles(x.environment)[rank(x.level)])); err != nil {
		return err
	}
	if _, err := p.writeRole(t, x, false); err != nil {
		return err
	}
	x.generated = t.generated[x.name]
	p.Roles = append(p.Roles, p.membership(t, m, x))
	grants, err := p.grantsOf(t, x)
	for _, g := range grants {
		p.Targets = append(p.Targets, p.targetOf(g))
	}
	return cmp.Or(err, p.permitGrant(t, x, m), p.join(m, x))
}

// checkOverlap rejects a new role that would drop a limit of the member, as a forgotten flag would.
// It also rejects one for a service whose specific rules would replace those of a wider role.
func (p *report) checkOverlap(x role) error {
	held := p.policiesOf(p.member)
	for _, old := range p.team.roles(x.environment) {
		covers := old.Service == "" || old.Service == x.Service
		widens := old.Service != "" && x.Service == "" || covers && old.Expires != 0 && x.Expires == 0
		switch {
		case old.Expired(p.call.Now):
		case widens && p.has(p.member, old):
			return errDropsLimit(p.member, old)
		case x.hides(old) && slices.Contains(held, old.name):
			return fault.New(fault.Precondition, "%s is already %s of all services in %s; to limit that, first end that role with 'conclave team remove'", p.Name, old.level, x.environment)
		}
	}
	return nil
}

func errDropsLimit(m *member, x role) error {
	return fault.New(fault.Precondition, "%s has the role %s in %s, and this would drop a limit; specify the limits again with --service and --ttl, "+
		"or first remove that role with 'conclave team remove --env %s'", m.name, x.level, x.environment+x.Suffix(), advice.Quote(x.environment))
}

// hides reports whether the specific rules of a role take away what another one allows.
func (x role) hides(other role) bool {
	isWider := other.Service == "" && other.level != teams.Viewer
	return !x.Additive && x.Service != "" && isWider
}

// grantsOf returns what a role for one service needs outside its directory. Inside it, an exact
// rule would take the write access away.
func (r *request) grantsOf(t *team, x role) ([]*peerv1.AppGrant, error) {
	if x.Service == "" {
		return nil, nil
	}
	id := t.name + "/" + x.Service + "/" + x.environment
	record, err := state.Read(r.tx, app.Prefix+id, new(peerv1.AppRecord))
	if err != nil {
		return nil, err
	}
	grants, err := variables.WithSets(r.tx, record.Grants)
	return slices.DeleteFunc(grants, func(g *peerv1.AppGrant) bool {
		mayIssue := t.ShortLived && issues(x.level) && reference.IssuerOf(g.Kind).Verb != ""
		return g.Kind != "" && !mayIssue || strings.HasPrefix(g.Path, t.Mount+"/data/"+id+"/")
	}), err
}

func (r *request) targetOf(g *peerv1.AppGrant) string {
	_, rest := r.Mounts.Of(r.tx.View, g.Path)
	return strings.TrimSuffix(g.Path, rest) + strings.TrimPrefix(rest, "data/")
}

// FollowGrants rewrites the roles that are limited to the app's service. The app
// has verified that the caller holds the new grants.
func (s *Store) FollowGrants(ctx context.Context, call *engine.Call, tx *state.Tx, id string) error {
	parts := strings.Split(id, "/")
	r := &request{Store: s, ctx: ctx, call: call, tx: tx, dryRun: tx != state.Whole(call.Tx), by: access.CallerOf(ctx), from: access.CalledBy(ctx).From}
	t, err := r.load(parts[0])
	roles := slices.DeleteFunc(t.roles(parts[2]), func(x role) bool { return x.Service != parts[1] || x.Expired(call.Now) })
	if err != nil || len(roles) == 0 {
		return err
	}
	if err := r.loadTables(); err != nil {
		return err
	}
	for _, x := range roles {
		err = cmp.Or(err, r.follow(t, x))
	}
	return cmp.Or(err, r.save(t))
}

func (r *request) follow(t *team, x role) error {
	before, err := r.storedText(x)
	if err != nil || before == "" || r.groups.Group(x.Group) == nil { // an operator has withdrawn it
		return err
	}
	if changed, err := r.writeRole(t, x, false); err != nil || !changed {
		return err
	}
	grants, err := r.grantsOf(t, x)
	members, failure := r.membersOf(x)
	added, unreadable := r.storedPolicy(x)
	if err := cmp.Or(err, failure, unreadable); err != nil {
		return err
	}
	had := func(path string) bool { return strings.Contains(before, `"`+path+`"`) }
	added.Rules = slices.DeleteFunc(added.Rules, func(rule *policy.Rule) bool { return had(rule.Path) })
	for _, m := range members {
		for _, g := range grants {
			if had(g.Path) {
				continue
			}
			target := r.targetOf(g)
			if r.by.HasOnlyTeamRoles(r.tx.View) {
				target = teamwords.Titles(target)
			}
			r.call.Warn("This also lets %s, who has a role for this service, read %s", m.name, target)
		}
		if len(added.Rules) > 0 {
			err = cmp.Or(err, r.checkPrecedence(t, x, added, m))
		}
	}
	return err
}
