// Package team manages the members of teams, and offboards people. A role is a generated policy and
// an internal group, so the request path knows nothing about teams. See
// docs/internals/design/access.md#teams.
package team

import (
	"context"
	"encoding/json"

	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

// Store manages teams.
type Store struct {
	*core.Services
	Apps *app.Store
}

// Domain returns the routes and records of teams.
func (s *Store) Domain() domain.Domain {
	const one = "teams/{team}"
	open := func(r engine.Route) engine.Route { r.Open = true; return r }
	sudo := func(r engine.Route) engine.Route { r.Sudo = true; return r }
	return domain.Domain{
		Records: engine.Declare(engine.RestoreWithCluster, teams.Prefix+"*", teams.Fence),
		Sys: engine.Administering(impact.Grants, append([]engine.Route{
			open(engine.Handle(engine.Read, "teams", "list the teams that the caller can read", s.list)),
			engine.Handle(engine.Read, one, "read a team and its members", s.read),
			open(engine.Handle(engine.Read, one+"/activity", "list a team's recent changes in the caller's environments", s.activity)).Affecting(impact.Probe).
				Disclosing("Says which variables each version changed. Requires reading their secret without approval, and its metadata."),
			sudo(engine.Handle(engine.Write, one, "create a team, or add environments and admins to it", s.write)).WithAccess(impact.Either),
			sudo(teams.Removal(engine.Handle(engine.Delete, one, "delete a team and its roles; its secrets and apps are kept", s.delete).Withdrawing())),
			engine.Handle(engine.Write, one+"/{environment}/add", "set a member's role in one environment", s.add),
			teams.Removal(engine.Handle(engine.Write, one+"/{environment}/remove", "remove a member from one environment", s.remove).Withdrawing("member", "group", "above", "service")),
			open(engine.Handle(engine.Write, one+"/add", "set a member's role in several environments", s.add)).AffectingFound(impact.None, implied).WithAccess(impact.Grants),
			open(teams.Removal(engine.Handle(engine.Write, one+"/remove", "remove a member from several environments", s.remove).AffectingFound(impact.None, implied))),
			open(engine.Handle(engine.Write, one+"/add-limited", "give a member a role for one service or a limited time", s.addLimited)).AffectingFound(impact.None, implied).WithAccess(impact.Grants),
			engine.Handle(engine.Write, one+"/add-environment", "add an environment to a team and its services", s.addEnvironment),
			teams.Removal(engine.Handle(engine.Write, one+"/remove-environment", "remove an environment with its apps and roles", s.removeEnvironment).
				AffectingFound(impact.None, appRemovals).Withdrawing("environment", "keep_secrets")),
			sudo(teams.Removal(engine.Handle(engine.Write, "access/offboard", "disable a person, revoke their tokens, and report what remains", s.offboard).Withdrawing("person"))),
		}, append(s.declaredRoutes(), s.requestRoutes()...)...)...),
	}
}

// team is a stored team.
type team struct {
	teams.Team
	name string
	// generated is the value of the record, by the name of each role.
	generated map[string]generated
}

// generated is what a team has written for a role.
type generated struct {
	Group  string `json:"group"`
	Digest string `json:"digest"`
	teams.Limits
	// Additive is that of peerv1.PolicyRecord.
	Additive bool `json:"additive,omitempty"`
	// Declared is set for the viewer role. It has the members whose role in that environment was
	// written by a route of declaredRoutes.
	Declared []string `json:"declared,omitempty"`
}

var errNoTeam = fault.New(fault.NotFound, "there is no such team; run 'conclave team list'")

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

// request is one run of a route.
type request struct {
	*Store
	ctx    context.Context
	call   *engine.Call
	tx     *state.Tx
	dryRun bool
	by     *access.Caller
	// from is the path of the namespace in the caller's policies.
	from string
	// groups are as they were before the request.
	groups  *identity.Table
	mounted map[string]*mount.Mount
}

// begin starts a request. The changes of a dry run go to a transaction that is never committed.
func (s *Store) begin(ctx context.Context, call *engine.Call, dryRun bool) (*request, error) {
	r := &request{Store: s, ctx: ctx, call: call, tx: state.Whole(call.Tx), dryRun: dryRun, by: access.CallerOf(ctx), from: access.CalledBy(ctx).From}
	if r.by == nil {
		return nil, access.ErrAnonymous
	}
	if dryRun {
		r.tx = r.tx.View.Begin(true)
	}
	return r, r.loadTables()
}

func (r *request) loadTables() error {
	table, err := r.Mounts.Table(r.tx.View)
	if err != nil {
		return err
	}
	r.mounted = table.ByPath
	r.groups, err = r.Identities.GuardedGroups(r.tx)
	return err
}

// find is begin for the existing team in the path.
func (s *Store) find(ctx context.Context, call *engine.Call, dryRun bool) (*request, *team, error) {
	r, err := s.begin(ctx, call, dryRun)
	if err != nil {
		return nil, nil, err
	}
	t, err := r.load(call.Param("team"))
	if err == nil && t.Mount == "" {
		err = errNoTeam
	}
	return r, t, err
}

// load returns a team without a mount if there is none.
func (r *request) load(name string) (*team, error) {
	t := &team{name: name, generated: map[string]generated{}}
	record, ok, err := r.tx.Get(teams.Prefix + name)
	if !ok {
		return t, err
	}
	t.Team, _ = teams.Find(r.tx.View, name)
	return t, json.Unmarshal(record.Value, &t.generated)
}

func (r *request) save(t *team) error {
	value, err := json.Marshal(t.generated)
	r.tx.Put(teams.Prefix+t.name, &engine.Record{Index: t.Index(), Value: value})
	return err
}

func (r *request) teamNames() (names []string) {
	for path := range r.tx.View.Scan(teams.Prefix, "") {
		names = append(names, path[len(teams.Prefix):])
	}
	return names
}

// unguarded is for reads that must not make the request conflict with other writes.
func (r *request) unguarded() *state.Tx { return r.tx.View.Begin(false) }

func (r *request) repeatAs(verb engine.Verb, path string, parameters ...string) {
	if !r.dryRun {
		r.call.RepeatAs(verb, "/"+path, parameters...)
	}
}
