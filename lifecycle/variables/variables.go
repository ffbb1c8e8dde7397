// Package variables presents the fields of an app's config as variables, and keeps the rules for
// references. See docs/internals/design/secrets.md#variables.
package variables

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/lifecycle/app"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// Store reads and changes variables. Make it with New.
type Store struct {
	*core.Services
	apps      *app.Store
	rotations *rotation.Store
}

// New returns a store.
func New(s *core.Services, apps *app.Store, rotations *rotation.Store) *Store {
	return &Store{s, apps, rotations}
}

// Domain has the routes. They are open, because callers need permissions on the secrets instead.
func (s *Store) Domain() domain.Domain {
	const service, environment = "variables/{owner}/{name}", "variables/{owner}/{name}/{environment}"
	routes := []engine.Route{
		engine.Handle(engine.Read, "variables", "list the caller's services, or find variables by name", s.list).Affecting(impact.Probe).
			Disclosing("Returns the names of variables. Requires reading their secret or its subkeys. Their status requires reading the secret without approval."),
		engine.Handle(engine.Read, service, "list and compare the variables of a service's environments", s.readService).
			AffectingFound(impact.Reveal|impact.Probe, subjectsOf(s, (*request).service)).
			Disclosing("Returns the names of variables, and which values are equal. A comparison requires reading both secrets."),
		engine.Handle(engine.Write, environment+"/leaked", "mark the values of variables as leaked, or undo that", s.leaked).
			AffectingFound(impact.Reveal|impact.Change|impact.Relabel, subjectsOf(s, (*request).authorizeLeak)).
			Disclosing("Names the other secrets with the same values. Compares only those that the caller can read without approval."),
		engine.Handle(engine.Read, environment, "list the variables of an environment with their kind, age and status", s.readEnvironment).
			AffectingFound(impact.Reveal|impact.Probe, subjectsOf(s, (*request).named)).
			Disclosing("Returns the names of variables. Their kind and status require reading their secret and its targets."),
		engine.Handle(engine.Read, environment+"/settings", "list the variables of an environment, with the values of its settings", s.readSettings).
			AffectingFound(impact.Reveal|impact.Probe, subjectsOf(s, (*request).named)).
			Disclosing("Returns the names of variables. Their kind and status, and the values of settings, require reading their secret without approval."),
		engine.Handle(engine.Read, environment+"/variables/{variable}", "show the sources, users, copies, readers and history of a variable", s.inspect).
			AffectingFound(impact.Reveal, subjectsOf(s, (*request).inspected)).
			Disclosing("Says which secrets have the same value. Compares only those that the caller can read without approval."),
		engine.Handle(engine.Write, environment, "set, unset, promote or roll back variables", s.change).
			AffectingFound(impact.Reveal|impact.Change|impact.Relabel, subjectsOf(s, (*request).plan)).
			Disclosing("Copies variables between environments, says which values differ, and shows settings. Requires reading both secrets."),
		engine.Handle(engine.Write, environment+"/proposals", "propose a change of variables to the environment's developers and admins", s.propose).
			AffectingFound(impact.Reveal|impact.Probe, subjectsOf(s, (*request).draft)).
			Disclosing("Copies promoted variables into a proposal. Requires reading their secret without approval. Compares no values."),
		engine.Handle(engine.Read, environment+"/proposals/{id}", "show what a proposal would change", s.readProposal).
			AffectingFound(impact.Reveal|impact.Change, subjectsOf(s, (*request).planReview)).
			Disclosing("Returns settings, and on request the proposed credentials. Requires being a reviewer who can read and write the secret."),
		engine.Handle(engine.Write, environment+"/proposals/{id}/apply", "apply a proposal with the caller's permissions", s.applyProposal).
			AffectingFound(impact.Reveal|impact.Change|impact.Relabel, subjectsOf(s, (*request).planApplication)).
			Disclosing("Says which proposed values differ. Requires being a reviewer who can read and write the secret."),
		engine.Handle(engine.Read, environment+"/history", "list which variables each version changed", s.readHistory).
			AffectingFound(impact.Reveal, subjectsOf(s, (*request).history)).
			Disclosing("Says which variables differ between versions, and shows settings. Requires reading versions of the secret."),
		engine.Handle(engine.Write, environment+"/annotate", "set the note or the kind of a variable", s.annotate).
			AffectingFound(impact.Reveal|impact.Change|impact.Relabel, subjectsOf(s, (*request).permitAnnotation)).
			Disclosing("Says whether a variable exists. Requires reading its secret or its subkeys."),
	}
	routes = slices.Concat(routes, s.previewRoutes(), s.setRoutes(), s.renameRoutes())
	for i := range routes {
		routes[i].Open = true
	}
	return domain.Domain{
		Sys:     append(routes, s.scheduleRoutes()...),
		Records: engine.Declare(engine.RestoreWithCluster, variables.RemovalsPrefix+"*"),
		Jobs:    []cluster.Job{{Name: "removals", Run: s.watchRemovals}},
	}
}

// DirectoryLabels returns the labels of the app's or team's directory that contains a path of a KV
// mount. They are empty if there is none.
func DirectoryLabels(v *state.View, mountPath, path string) engine.Directory {
	if strings.Count(path, "/") < 3 {
		return engine.Directory{}
	}
	parts := strings.SplitN(path, "/", 4)
	team, _ := teams.Find(v, parts[0])
	ofTeam := team.Mount == mountPath && slices.Contains(team.Environments, parts[2])
	if x := v.Index(app.Prefix + path[:len(path)-len(parts[3])-1]); !ofTeam && (x == nil || app.IndexOf(x).Mount != mountPath) {
		return engine.Directory{}
	}
	return engine.Directory{Labels: engine.Labels{Owner: parts[0], Environment: parts[2]}, OfTeam: ofTeam}
}
