package variables

import (
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func (s *Store) setRoutes() []engine.Route {
	const at = "variables/{owner}/{name}/{environment}/includes"
	const discloses = "Says whether the variables can be read. Requires reading and writing their secret."
	return []engine.Route{
		engine.Handle(engine.Read, at, "list the shared sets that an environment includes", s.readIncludes).
			AffectingFound(impact.Probe, subjectsOf(s, (*request).named)).Disclosing("Returns the names of shared sets. Requires reading the secret or its subkeys."),
		engine.Handle(engine.Write, at, "replace the shared sets that an environment includes", s.writeIncludes).
			AffectingFound(impact.Reveal|impact.Change, subjectsOf(s, (*request).planIncludes)).Disclosing(discloses),
		engine.Handle(engine.Delete, at, "stop including any shared set", s.deleteIncludes).
			AffectingFound(impact.Reveal|impact.Change, subjectsOf(s, func(r *request, _ *conclavev1.Nothing) (*change, error) { return r.planIncludes(nil) })).Disclosing(discloses),
	}
}

// includedBy authorizes nothing.
func (r *request) includedBy(c config) (names []string, err error) {
	stored, err := r.load(c, 0)
	return stored.includes(), err
}

// includes returns the names of the included sets, in order of precedence.
func (s set) includes() (names []string) {
	_, references := s.split()
	for _, x := range reference.Inclusions(references) {
		names = append(names, x.Name)
	}
	return names
}

func (s *Store) readIncludes(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.IncludedSets, error) {
	r := s.begin(call)
	c, err := r.named(in)
	if err != nil {
		return nil, err
	}
	names, err := r.includedBy(c)
	return &conclavev1.IncludedSets{Sets: names}, err
}

func (r *request) planIncludes(in *conclavev1.IncludedSets) (*change, error) {
	r.replacesSets = true
	return r.plan(&conclavev1.ChangeVariablesRequest{Include: in.GetSets()})
}

func (s *Store) writeIncludes(_ context.Context, call *engine.Call, in *conclavev1.IncludedSets) (*conclavev1.IncludedSets, error) {
	r := s.begin(call)
	p, err := r.planIncludes(in)
	if err != nil {
		return nil, err
	}
	err = r.execute(p, &conclavev1.ChangeVariablesRequest{Include: in.GetSets(), Grant: true})
	for _, note := range p.Notes {
		call.Warn("%s", note)
	}
	return &conclavev1.IncludedSets{Sets: p.after.includes()}, err
}

func (s *Store) deleteIncludes(ctx context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	_, err := s.writeIncludes(ctx, call, nil)
	return in, err
}

// include changes no rank if the sets are already included in that order.
func (r *request) include(c config, after set, names []string) error {
	if r.replacesSets {
		maps.DeleteFunc(after, func(name string, v value) bool {
			return reference.IsInclusion(v.reference) && !slices.Contains(names, name)
		})
	}
	included := after.includes()
	var rank uint32
	if len(included) > 0 {
		rank = after[included[len(included)-1]].reference.SetRank
	}
	named := slices.DeleteFunc(included, func(name string) bool { return !slices.Contains(names, name) })
	for i, name := range names {
		place, err := r.findSet(c, name)
		if err != nil {
			return err
		}
		if slices.Contains(names[:i], name) {
			return invalid("the request names %s twice", name)
		}
		if isInOrder := len(named) <= len(names) && slices.Equal(named, names[:len(named)]); !isInOrder || i >= len(named) {
			rank++
			after[name] = value{reference: reference.Inclusion(place, rank)}
		}
		r.assigned = append(r.assigned, &conclavev1.VariableValue{Name: name})
	}
	if len(after.includes()) > reference.MaxSets {
		return invalid("a service can include at most %d shared sets", reference.MaxSets)
	}
	return nil
}

func (r *request) findSet(c config, name string) (reference.Place, error) {
	v, owner, environment := r.tx.View, r.call.Param("owner"), path.Base(c.app)
	id := name + "/" + environment
	place, _ := variables.ConfigOf(v, id)
	switch {
	case variables.IsSet(v, c.app):
		return place, invalid("%s is a shared set, and a set cannot include another; let each service include both", path.Dir(c.app))
	case !strings.HasPrefix(name, owner+"/"):
		return place, invalid("name a shared set of the same team, such as %s/common", owner)
	case !variables.IsSet(v, id):
		return place, fault.New(fault.NotFound, "%.80q is no shared set with the environment %s; an admin creates one with 'conclave env init %s/NAME --shared'", name, environment, advice.Quote(owner))
	}
	r.tx.Guard(variables.AppsPrefix + id)
	return place, nil
}

// checkInclusion is for a set that a request adds.
func (r *request) checkInclusion(c config, x *conclavev1.Reference) error {
	switch err := r.query().CheckTarget(c.place(), x.Parts[1]); {
	case fault.Is(err, fault.NotFound):
		return fault.New(fault.Precondition, "%s has no variables in %s; first run '%s'", x.Name, path.Base(c.app), advice.For(x.Name, path.Base(c.app), "").Command("env set NAME"))
	case err != nil:
		return naming(x.Name, x.Parts[1], err)
	case !variables.IsSet(r.tx.View, variables.AppOf(r.tx.View, reference.SetOf(x))): // as after a rollback
		return fault.New(fault.Precondition, "the shared set %s no longer exists; create it with '%s'", x.Name, advice.Command("env init %s --shared", x.Name))
	}
	return nil
}

// supplierOf returns the set from which a config gets a variable, or "".
func (r *request) supplierOf(c config, name string) string {
	q := r.query()
	own, _ := q.Content(c.place()) // a caller who cannot read it learns nothing
	return q.Environment(c.place(), own).Entry(name).Set()
}

// errIncluded returns nil unless a config gets a variable from a set.
func (r *request) errIncluded(c config, name string) error {
	set := r.supplierOf(c, name)
	if set == "" {
		return nil
	}
	return fault.New(fault.Precondition, "%s comes from the shared set %s; use --service %[2]s to change it for all services, or '%s' to override it here", name, set, c.scope().Command("env set %s", name))
}
