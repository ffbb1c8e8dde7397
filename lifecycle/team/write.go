package team

import (
	"cmp"
	"context"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/policyhistory"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var (
	nameForm = lazyregexp.New(`^[a-z0-9]([a-z0-9-]{0,22}[a-z0-9])?$`)
	pathForm = lazyregexp.New(`^\w[\w.-]*(/\w[\w.-]*)*$`)
)

var errName = invalid("the name of a team or environment must have at most 24 lowercase letters, digits and hyphens, and start and end with a letter or digit")

// CheckName rejects a name that a team cannot have.
func CheckName(name string) error {
	if !nameForm.MatchString(name) {
		return errName
	}
	return nil
}

const (
	maxEnvironments = 20
	maxAdmins       = 20
	maxCovered      = 100
)

func (s *Store) write(ctx context.Context, call *engine.Call, in *conclavev1.WriteTeamRequest) (*conclavev1.WriteTeamResponse, error) {
	r, err := s.begin(ctx, call, in.DryRun)
	if err != nil {
		return nil, err
	}
	t, err := r.load(call.Path)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.WriteTeamResponse{Created: t.Mount == ""}
	formerAdmins, _ := r.adminsOfAll(t) // this command also repairs damaged roles
	if out.AddedEnvironments, err = r.specify(t, in); err != nil {
		return nil, err
	}
	if err := cmp.Or(r.permitRoles(t), r.setShortLived(t, in.ShortLived, out)); err != nil {
		return nil, err
	}
	for _, x := range t.roles(t.Environments...) {
		if changed, err := r.writeRole(t, x, in.Overwrite); err != nil {
			return nil, err
		} else if changed && x.Group != "" {
			out.UpdatedRoles = append(out.UpdatedRoles, x.name)
		}
	}
	var admins []string
	for _, name := range access.Sorted(in.Admins) {
		m, err := r.findPerson(name, joining)
		if err != nil {
			return nil, err
		}
		roles, err := r.assign(t, m, t.Environments, teams.Admin)
		if err != nil {
			return nil, err
		}
		out.Members, admins = append(out.Members, roles...), append(admins, m.name)
	}
	for _, m := range formerAdmins {
		if len(out.AddedEnvironments) > 0 && !slices.Contains(admins, m.name) {
			command := advice.Command("team add %s %s --role admin --env %s", t.name, m.name, strings.Join(out.AddedEnvironments, ","))
			if m.entity == nil {
				command += " --group"
			}
			call.Warn("%s is no longer an admin of all environments, and cannot add services or environments; to change that, run '%s'", m.name, command)
		}
	}
	r.noteCovered(t, out)
	call.AuditList("member_name", admins)
	out.Team = r.describe(t)
	return out, cmp.Or(r.save(t), r.auditRoles(out.Members))
}

// specify applies a request to a team, and returns the new environments.
func (r *request) specify(t *team, in *conclavev1.WriteTeamRequest) (added []string, err error) {
	wanted, at := slices.Concat(in.Environments, in.EnvironmentNames), cmp.Or(strings.Trim(in.Mount, "/"), t.Mount, "secret")
	if t.Mount == "" && len(wanted) == 0 {
		wanted = []string{"dev", "staging", "prod"}
	}
	m := r.mounted[at]
	switch {
	case !nameForm.MatchString(t.name) || slices.ContainsFunc(wanted, func(e string) bool { return !nameForm.MatchString(e) }):
		return nil, errName
	case len(access.Sorted(slices.Concat(wanted, t.Environments))) > maxEnvironments:
		return nil, invalid("a team can have at most %d environments; remove one with 'conclave team env remove', or use previews", maxEnvironments)
	case len(in.Admins) > maxAdmins:
		return nil, invalid("specify at most %d admins, and add the others with 'conclave team add'", maxAdmins)
	case !pathForm.MatchString(at):
		return nil, invalid("a team can use only a mount whose path has letters, digits and - _ . /")
	case t.Mount != "" && t.Mount != at:
		return nil, fault.New(fault.AlreadyExists, "the team exists with the mount %s; to change the mount, run 'conclave team delete' first", t.Mount)
	case m == nil || m.Engine.Type != "kv":
		return nil, fault.New(fault.Precondition, "no versioned KV engine is mounted at %s; run 'conclave mount list'", at)
	}
	t.Mount = at
	for _, environment := range wanted {
		if slices.Contains(t.Environments, environment) {
			continue
		}
		if err := m.Options.CheckLabels(new(engine.Labels), engine.Labels{Owner: t.name, Environment: environment}); err != nil {
			return nil, err
		}
		t.Environments, added = append(t.Environments, environment), append(added, environment)
	}
	return added, nil
}

func (r *request) writeRole(t *team, x role, overwrite bool) (changed bool, err error) {
	stored, err := r.storedText(x)
	grants, failure := r.grantsOf(t, x)
	text, g, named := r.policyText(t, x, grants), r.groups.Group(x.Group), r.groups.IDOf(x.name)
	switch {
	case err != nil || failure != nil:
		return false, cmp.Or(err, failure)
	case x.Group == "" && stored != "", named != "" && named != x.Group:
		return false, fault.New(fault.AlreadyExists, "a policy or group named %s exists and belongs to no team; delete it, or choose another name", x.name)
	case !overwrite && (stored != "" && digest(stored) != x.Digest || g != nil && !x.matches(g)):
		r.call.Warn("The role %s was edited directly and is kept; --overwrite restores it", x.name)
		return false, nil
	case g == nil:
		x.Group = state.NewID()
	}
	t.generated[x.name] = generated{x.Group, digest(text), x.Limits, x.Additive, t.generated[x.name].Declared}
	if stored == text && x.matches(g) {
		return false, nil
	}
	p, err := policy.Parse(x.name, []byte(text))
	if err != nil {
		return false, err
	}
	if access.RulesWithin(r.tx.View, x.name)+len(p.Rules)*len(t.generated) > access.MaxRulesWithin {
		return false, fault.New(fault.Exhausted, "the policies of the namespace can have at most %d rules in total; delete or combine rules", access.MaxRulesWithin)
	}
	return true, cmp.Or(
		r.recordHistory(x, text),
		state.WriteIndexed(r.tx, access.PoliciesPrefix+x.name, &peerv1.PolicyRecord{Text: text, Additive: x.Additive}, engine.Index{Version: uint32(len(p.Rules))}),
		r.Identities.PutGroup(r.tx, r.call.Now, x.Group, x.name, x.name),
	)
}

func (r *request) deleteRole(t *team, x role) error {
	err := cmp.Or(r.recordHistory(x, ""), r.Identities.DeleteGroup(r.tx, r.call.Now, x.Group))
	r.tx.Delete(access.PoliciesPrefix + x.name)
	delete(t.generated, x.name)
	return err
}

// recordHistory keeps the generated texts out of the audit record, which they would fill.
func (r *request) recordHistory(x role, text string) error {
	if r.dryRun {
		return nil
	}
	r.call.Audit("policy_change", x.name)
	return policyhistory.Record(r.ctx, &engine.Call{Tx: r.call.Tx, Now: r.call.Now}, x.name, text)
}

// ruledEnvironment returns the environment whose viewers have a rule for a path inside a mount, or
// "". It also works for a team that is not stored yet.
func (t *team) ruledEnvironment(at string, m *mount.Mount, inside string) string {
	name, environment := teams.Claim(m.Prefix + inside)
	isInDirectory := at == t.Mount && strings.Count(inside, "/") >= 3
	isStaticRole := staticRoutes[m.Engine.Type].role != "" && strings.HasPrefix(inside, "static")
	if name == t.name && (isInDirectory || isStaticRole) {
		return environment
	}
	return ""
}

// noteCovered lists the existing secrets to which the new roles give access.
func (r *request) noteCovered(t *team, out *conclavev1.WriteTeamResponse) {
	var covered, missed []string
	m := r.mounted[t.Mount]
	for record, x := range r.tx.View.Scan(m.Prefix+t.name+"/", "") {
		inside := record[len(m.Prefix):]
		switch environment := t.ruledEnvironment(t.Mount, m, inside); {
		case environment != x.Environment || !slices.Contains(t.Environments, environment):
			missed = append(missed, t.Mount+"/"+inside)
		case slices.Contains(out.AddedEnvironments, environment):
			covered = append(covered, t.Mount+"/"+inside)
		}
	}
	for at, m := range r.mounted {
		if !m.Secrets() || staticRoutes[m.Engine.Type].role == "" {
			continue
		}
		for name := range m.Engine.Credentials.Scan(r.unguarded().Below(m.Prefix), "") {
			if slices.Contains(out.AddedEnvironments, t.ruledEnvironment(at, m, name)) {
				covered = append(covered, at+"/"+name)
			}
		}
	}
	slices.Sort(covered)
	out.Covered, out.CoveredCount = covered[:min(len(covered), maxCovered)], uint32(len(covered))
	if len(missed) > 0 {
		r.call.Warn("No role covers %d of the team's secrets, such as %s; a secret must be in %s/%s/SERVICE/ENV/ and have that environment label", len(missed), missed[0], t.Mount, t.name)
	}
}

func (s *Store) delete(ctx context.Context, call *engine.Call, _ *conclavev1.TeamRequest) (*conclavev1.Team, error) {
	r, t, err := s.find(ctx, call, false)
	if err != nil {
		return nil, err
	}
	if err := r.permitRoles(t); err != nil {
		return nil, err
	}
	for _, x := range t.roles(t.Environments...) {
		if err := r.deleteRole(t, x); err != nil {
			return nil, err
		}
	}
	r.tx.Delete(teams.Prefix + t.name)
	return r.describe(t), cmp.Or(r.revokeMembersLeases(t, t.Environments...), r.journal(&journal.Entry{Team: t.name, Object: "all members", Detail: "deleted the team " + t.name, Sentence: "deleted the team " + t.name}))
}
