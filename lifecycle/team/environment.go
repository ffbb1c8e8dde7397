package team

import (
	"cmp"
	"context"
	"net/netip"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

// administers reports whether policies include the admin role of every environment.
func (t *team) administers(policies []string) bool {
	return !slices.ContainsFunc(t.Environments, func(e string) bool { return !slices.Contains(policies, teams.RoleName(t.name, e, teams.Admin)) })
}

// permitEnvironments authorizes adding and removing environments. A new one would lack the
// restrictions that an operator has edited into the roles.
func (r *request) permitEnvironments(t *team) (err error) {
	if r.permitRoles(t) == nil {
		return nil
	}
	if r.from != "" || !t.administers(r.by.AllPolicies()) {
		return denied("this requires the admin role in all environments of %s; 'conclave team show %[1]s' lists the admins", advice.Quote(t.name))
	}
	for _, x := range t.roles(t.Environments...) {
		err = cmp.Or(err, r.permitChange(x))
	}
	return err
}

func (s *Store) addEnvironment(ctx context.Context, call *engine.Call, in *conclavev1.AddTeamEnvironmentRequest) (*conclavev1.TeamEnvironmentChange, error) {
	r, t, err := s.find(ctx, call, false)
	if err != nil {
		return nil, err
	}
	admins, err := r.adminsOfAll(t)
	if err := cmp.Or(err, r.permitEnvironments(t), cutoff.AdmitDelegation(r.by)); err != nil {
		return nil, err
	}
	if slices.Contains(t.Environments, in.Environment) {
		return nil, fault.New(fault.AlreadyExists, "the team already has the environment %s; add it to a service with '%s'", in.Environment, advice.Command("env init TEAM/NAME --env %s", in.Environment))
	}
	out := &conclavev1.TeamEnvironmentChange{Mount: t.Mount, Services: servicesIn(r.tx.View, t.name, t.Environments...)}
	if _, err := r.specify(t, &conclavev1.WriteTeamRequest{Environments: []string{in.Environment}}); err != nil {
		return nil, err
	}
	if secrets, apps, others := r.claimed(t, in.Environment); len(secrets)+apps+others > 0 {
		return nil, fault.New(fault.Precondition, "the name %s covers existing secrets, apps or roles; choose another, or have an operator run '%s'", in.Environment, creationOf(t, in.Environment, admins))
	}
	for _, x := range t.roles(in.Environment) {
		if _, err := r.writeRole(t, x, false); err != nil {
			return nil, err
		}
	}
	x := t.roles(in.Environment)[rank(teams.Admin)]
	for _, m := range admins {
		granted, err := r.storedPolicy(x)
		if err != nil {
			return nil, err
		}
		if err := cmp.Or(r.checkPrecedence(t, x, granted, m), r.join(m, x)); err != nil {
			return nil, err
		}
		out.Members = append(out.Members, m.in(t, x.environment, x.level))
	}
	if len(admins) == 0 {
		call.Warn("No member is an admin of all other environments, so %s has no admin; an operator can run 'conclave team add'", in.Environment)
	}
	for _, service := range out.Services {
		err = cmp.Or(err, s.Apps.CreateInNewEnvironment(ctx, call, service+"/"+in.Environment, t.Mount))
	}
	return out, cmp.Or(err, r.saveEnvironments(t, out))
}

// creationOf returns the operator's command that adds an environment. It names the admins of all
// others, who could no longer add services without a role in it.
func creationOf(t *team, environment string, admins []*member) string {
	command := advice.Command("team create %s --env %s", t.name, environment)
	for _, m := range admins {
		if m.entity != nil {
			command += " --admin " + advice.Quote(m.name)
		}
	}
	return command
}

func (r *request) saveEnvironments(t *team, change *conclavev1.TeamEnvironmentChange) error {
	var names []string
	for _, m := range change.Members {
		names = append(names, m.Name)
	}
	r.call.AuditList("member_name", access.Sorted(names))
	r.call.AuditList("services", change.Services)
	return cmp.Or(r.save(t), r.auditRoles(change.Members))
}

// adminsOfAll returns the direct admins, people or groups, who administer every environment.
func (r *request) adminsOfAll(t *team) (all []*member, err error) {
	for _, e := range t.Environments {
		members, err := r.membersOf(t.roles(e)[rank(teams.Admin)])
		if err != nil {
			return nil, err
		}
		for _, m := range members {
			known := slices.ContainsFunc(all, func(other *member) bool { return other.id == m.id })
			if !known && t.administers(r.policiesOf(m)) && (m.entity == nil || !m.entity.Disabled) {
				all = append(all, m)
			}
		}
	}
	return all, nil
}

// servicesIn returns the services with an app in the team's mount and one of the environments.
func servicesIn(v *state.View, name string, environments ...string) (all []string) {
	t, _ := teams.Find(v, name)
	for record, x := range v.Scan(app.Prefix+name+"/", "") {
		if app.IndexOf(x).Mount == t.Mount && slices.Contains(environments, path.Base(record)) {
			all = append(all, path.Dir(record[len(app.Prefix):]))
		}
	}
	return access.Sorted(all)
}

// claimed returns what the roles of an environment cover. The others are roles of engines, and scan
// sources.
func (r *request) claimed(t *team, environment string) (secrets []string, apps, others int) {
	r.tx.Guard(teams.Fence)
	prefixes, own := []string{"core/"}, r.mounted[t.Mount]
	for _, m := range r.mounted {
		if m == own || m.Secrets() && !m.IsKV() {
			prefixes = append(prefixes, m.Prefix)
		}
	}
	for _, prefix := range prefixes {
		for record := range r.tx.View.Scan(prefix, "") {
			switch name, e := teams.Claim(record); {
			case name != t.name || e != environment:
			case strings.HasPrefix(record, app.Prefix):
				apps++
			case own == nil || prefix != own.Prefix:
				others++
			case t.ruledEnvironment(t.Mount, own, record[len(prefix):]) == e, strings.Count(record, "/") == 3 && path.Base(record) == e+".scripts":
				secrets = append(secrets, record[len(prefix):])
			}
		}
	}
	return secrets, apps, others
}

func appRemovals(call *engine.Call, input proto.Message) ([]engine.Subject, error) {
	in, s := input.(*conclavev1.RemoveTeamEnvironmentRequest), engine.Subject{Action: impact.None, Path: "sys/teams/" + call.Path}
	for _, service := range servicesIn(state.Whole(call.Tx).View, call.Path, in.Environment) {
		s.Implies = append(s.Implies, engine.ImpliedRequest{Verb: engine.Delete, Path: "sys/apps/" + service + "/" + in.Environment, Input: &conclavev1.RemoveAppRequest{DryRun: in.DryRun}})
	}
	return []engine.Subject{s}, nil
}

// planPurge fails unless the caller can destroy all secrets, so that a purge does not stop halfway.
// It puts variables before their shared sets and targets.
func (r *request) planPurge(t *team, secrets []string) ([]string, error) {
	var configs, sets, others []string
	purged := r.tx.View.Begin(false)
	q, remote := r.Variables.For(r.call), netip.AddrPortFrom(r.call.Remote, 0).String()
	for _, name := range secrets {
		subjects := []mount.Subject{{View: r.tx.View, Mount: r.mounted[t.Mount], Name: name, Action: impact.Destroy}}
		switch approvals, err := r.Guard.Decide(cutoff.Call{View: r.tx.View, Now: r.call.Now, Caller: r.by, Remote: remote, Verb: engine.Delete, Subjects: subjects}); {
		case err != nil:
			return nil, err
		case len(approvals) > 0 || !q.May(policy.Delete, t.Mount+"/metadata/"+name):
			return nil, fault.New(fault.Precondition, "nothing was removed, because destroying %s requires approval or an operator; an operator can first run '%s'",
				journal.Title(name), advice.Command("kv metadata purge %s", t.Mount+"/"+name))
		case path.Base(name) != reference.Config:
			others = append(others, name)
		case variables.IsSet(r.tx.View, path.Dir(name)):
			sets = append(sets, name)
		default:
			configs = append(configs, name)
		}
		purged.Delete(r.mounted[t.Mount].Prefix + name)
	}
	return slices.Concat(configs, sets, others), r.Variables.CheckDraft(r.call, purged)
}

// removeEnvironment purges nothing. The client does that with ordinary requests, because the
// secrets need not fit in a transaction.
func (s *Store) removeEnvironment(ctx context.Context, call *engine.Call, in *conclavev1.RemoveTeamEnvironmentRequest) (*conclavev1.TeamEnvironmentChange, error) {
	r, t, err := s.find(ctx, call, in.DryRun)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(r.permitEnvironments(t), t.checkEnvironments(in.Environment)); err != nil {
		return nil, err
	}
	secrets, _, others := r.claimed(t, in.Environment)
	switch {
	case len(t.Environments) == 1:
		return nil, fault.New(fault.Precondition, "a team needs an environment; add another first, or have an operator run 'conclave team delete'")
	case in.KeepSecrets && r.permitRoles(t) != nil:
		return nil, denied("only an operator can remove an environment and keep its secrets")
	case len(secrets) > 0 && !in.KeepSecrets && !in.DryRun:
		return nil, fault.New(fault.Precondition, "%s is not empty, because of %s; to see and destroy what it has, run '%s'",
			in.Environment, journal.Title(secrets[0]), advice.Command("team env remove %s %s --purge", t.name, in.Environment))
	case others > 0:
		call.Warn("The engine roles or scan sources that are named after %s remain (%d); ask an operator to delete them", in.Environment, others)
	}
	if !in.KeepSecrets {
		if secrets, err = r.planPurge(t, secrets); err != nil {
			return nil, err
		}
	}
	out := &conclavev1.TeamEnvironmentChange{Mount: t.Mount, Secrets: secrets, Services: servicesIn(r.tx.View, t.name, in.Environment)}
	for _, x := range t.roles(in.Environment) {
		members, err := r.membersOf(x)
		for _, m := range members {
			out.Members = append(out.Members, r.removal(t, m, x))
		}
		if err := cmp.Or(err, r.deleteRole(t, x)); err != nil {
			return nil, err
		}
	}
	t.Environments = slices.DeleteFunc(t.Environments, func(e string) bool { return e == in.Environment })
	// A later environment of the same name must inherit nothing.
	removed := &report{request: r, team: t, covered: []string{in.Environment}}
	r.Sharing.Revoke(r.tx, removed.coversSecret)
	err = cmp.Or(r.saveEnvironments(t, out), r.revokeMembersLeases(t, in.Environment), r.cancelProposals(func(app, _ string) bool { return removed.coversApp(app) }))
	for _, service := range out.Services {
		err = cmp.Or(err, s.Apps.Remove(ctx, call, service+"/"+in.Environment, in.DryRun))
	}
	r.repeatAs(engine.Write, "sys/teams/"+t.name+"/remove-environment", "environment", in.Environment, "keep_secrets", "true")
	return out, err
}
