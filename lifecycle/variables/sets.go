package variables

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
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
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
	case !v.Supports(engine.FeatureServices):
		return place, fault.New(fault.Precondition, "shared sets require all nodes to be upgraded; see 'conclave operator members'")
	case variables.IsSet(v, c.app):
		return place, invalid("%s is a shared set, and a set cannot include another; let each service include both", path.Dir(c.app))
	case !strings.HasPrefix(name, owner+"/"):
		return place, invalid("name a shared set of the same team, such as %s/common", owner)
	case !variables.IsSet(v, id):
		return place, fault.New(fault.NotFound, "%.80q is no shared set with the environment %s; an admin creates one with 'conclave env init %s/NAME --shared'", name, environment, owner)
	}
	r.tx.Guard(variables.AppsPrefix + id)
	return place, nil
}

// checkInclusion is for a set that a request adds.
func (r *request) checkInclusion(c config, x *conclavev1.Reference) error {
	if r.requiresApproval(c) {
		return fault.New(fault.Precondition, "changes of %s require approval, which a change of %s would bypass; store the values in the service instead", c, x.Name)
	}
	switch err := r.query().CheckTarget(c.place(), x.Parts[1]); {
	case fault.Is(err, fault.NotFound):
		return fault.New(fault.Precondition, "%s has no variables in %s; first run 'conclave env set --app %[1]s --env %[2]s NAME'", x.Name, path.Base(c.app))
	case err != nil:
		return naming(x.Name, x.Parts[1], err)
	case !variables.IsSet(r.tx.View, variables.AppOf(r.tx.View, reference.SetOf(x))): // as after a rollback
		return fault.New(fault.Precondition, "the shared set %s no longer exists; create it with 'conclave env init %[1]s --shared'", x.Name)
	}
	return nil
}

func (r *request) requiresApproval(c config) bool {
	return len(guard.Requirements(r.tx.View, []mount.Subject{{View: r.tx.View, Mount: c.mount, Name: c.name(), Action: impact.Change}})) > 0
}

// checkIncludedNames rejects a written change after which a reference names a variable that no set
// supplies. KV checks that for a secret without sets.
func (r *request) checkIncludedNames(p *change) error {
	if len(p.after.includes()) == 0 {
		return nil
	}
	q := r.Variables.Exempt(r.tx, r.call.Now, guard.Bookkeeping)
	s, err := q.Open(p.place(), 0)
	if err != nil {
		return err
	}
	sets, changed := q.Sets(p.place(), s.Content), namesIn(p.VariableChanges)
	changesSets := slices.ContainsFunc(changed, reference.IsSetName)
	for name, users := range p.after.users() {
		matters := changesSets || slices.Contains(changed, name) || slices.ContainsFunc(users, func(user string) bool { return slices.Contains(changed, user) })
		if matters && !p.after[name].isSet() && sets.Supplier(name) == nil {
			return invalid("%s refers to %s, which neither the service nor its sets would have; set or unset them together", users[0], name)
		}
	}
	return nil
}

// errIncluded returns nil unless a config gets a variable from a set.
func (r *request) errIncluded(c config, name string) error {
	all, _ := r.query().Receives(c.app)
	i := slices.IndexFunc(all, func(v reference.Variable) bool { return v.Name == name && v.Set != "" })
	if i < 0 {
		return nil
	}
	return fault.New(fault.Precondition, "%s comes from the shared set %s; use --app %[2]s to change it for all services, or 'conclave env set' to override it here", name, all[i].Set)
}

// noteSets says what a written change means for sets and their includers.
func (r *request) noteSets(p *change) error {
	if variables.IsSet(r.tx.View, p.app) {
		return r.noteIncluders(p)
	}
	q := r.query()
	s, err := q.Open(p.place(), 0)
	if err != nil || len(p.after.includes()) == 0 { // such as a caller who needs an approval for each read
		return nil
	}
	sets := q.Sets(p.place(), s.Content)
	for _, name := range p.Removed {
		if set := sets.Supplier(name); set != nil {
			r.notes = append(r.notes, name+" now comes from "+set.Name)
		}
	}
	includes := slices.ContainsFunc(p.Added, reference.IsSetName)
	for _, name := range p.after.names() {
		if set := sets.Overridden(name); set != "" && (includes || slices.Contains(p.Added, name)) {
			r.notes = append(r.notes, name+" overrides the variable of "+set+"; 'conclave env unset "+name+"' uses that one")
		}
	}
	if len(p.before.includes()) > 0 {
		return nil
	}
	return r.noteOlderClients(p.config)
}

// noteOlderClients names the running programs that have not reported as clients of 0.6.0 do.
func (r *request) noteOlderClients(c config) error {
	programs, err := r.Readers.Programs(r.tx.View, func(app string) bool { return app == c.app })
	if err != nil {
		return err
	}
	reports := map[string]bool{}
	for _, p := range programs[c.app] {
		reports[p.Caller.Instance] = p.Program != nil
	}
	census, err := r.Readers.Of(r.tx.View, c.mount.Prefix+c.name())
	var older []string
	for _, reader := range census.Current {
		if reader.HasConfirmed() && !reports[reader.Instance] {
			older = append(older, cmp.Or(reader.Host, reader.Name, reader.ID))
		}
	}
	r.notes = append(r.notes, "shared sets need 'conclave run', the agent or the Go SDK of 0.6.0 or later; Vault and AWS clients can no longer read these variables")
	if len(older) > 0 && r.may(policy.Read, c.in("metadata")) {
		r.notes = append(r.notes, fmt.Sprintf("these programs may have an older client, which gets no further change and cannot start again: %.500s", strings.Join(access.Sorted(older), ", ")))
	}
	return err
}

func (r *request) noteIncluders(p *change) error {
	all, hidden, err := r.query().Dependents(p.place(), "")
	if err != nil {
		return err
	}
	before, _, err := r.Variables.As(r.tx.View.Begin(false), r.call.Now, r.caller, r.from, r.remote()).Dependents(p.place(), "")
	changed := namesIn(p.VariableChanges)
	affected := slices.DeleteFunc(append(all, before...), func(d *conclavev1.Dependent) bool {
		return d.Service == path.Dir(p.app) || !slices.Contains(changed, d.Field)
	})
	if services := reference.Services(affected, hidden); services != "" {
		r.notes = append(r.notes, "this changes the variables of "+services+", whose programs restart")
	}
	return err
}

// receivers returns the variables of each app that a written change reaches through a set, and how
// many apps the query cannot read.
func (r *request) receivers(p *change, q *variables.Query) (all map[string][]reference.Variable, hidden int, err error) {
	var apps []string
	if len(p.after.includes()) > 0 {
		apps = []string{p.app}
	} else if variables.IsSet(r.tx.View, p.app) {
		apps, err = variables.Includers(r.tx.View.Begin(false), p.app)
	}
	all = map[string][]reference.Variable{}
	for _, app := range apps {
		var failure error
		if all[app], failure = q.Receives(app); failure != nil {
			hidden++
		}
	}
	return all, hidden, err
}

func usesField(v reference.Variable, at reference.Place, name string) bool {
	return slices.ContainsFunc(v.Sources[1:], func(s reference.Source) bool { return s.Place == at && s.Field == name })
}

// checkIncluders rejects the removal of a variable that a service refers to, as its own secret
// would.
func (r *request) checkIncluders(p *change) error {
	if len(p.Removed) == 0 || !variables.IsSet(r.tx.View, p.app) {
		return nil
	}
	all, _, err := r.receivers(p, r.Variables.Exempt(r.tx, r.call.Now, guard.Bookkeeping))
	isRemoved := func(s reference.Source) bool { return s.Err != nil && slices.Contains(p.Removed, s.Field) }
	for _, app := range slices.Sorted(maps.Keys(all)) {
		for _, v := range all[app] {
			if i := slices.IndexFunc(v.Sources, isRemoved); i >= 0 {
				return fault.New(fault.Precondition, "%s of %s refers to %s, and would keep it from starting; change that variable first", v.Name, path.Dir(app), v.Sources[i].Field)
			}
		}
	}
	return err
}

// warnOfSets adds the references in other secrets that use a changed variable. A changed host would
// receive their credentials.
func (r *request) warnOfSets(p *change) error {
	all, hidden, err := r.receivers(p, r.query())
	for _, e := range p.View.Entries {
		if e.Action == "unchanged" {
			continue
		}
		warn := func(text string) {
			e.Warnings = append(e.Warnings, &conclavev1.ChangeWarning{Kind: "used-by", Text: text})
		}
		for _, app := range slices.Sorted(maps.Keys(all)) {
			for _, v := range all[app] {
				if v.Sources[0].Place != p.place() && usesField(v, p.place(), e.Name) {
					warn("is used by " + v.Name + " of " + cmp.Or(v.Set, path.Dir(app)) + otherCredentials(v, e.Name))
				}
			}
		}
		if hidden > 0 {
			warn(fmt.Sprintf("may be used by the references of services that you cannot read (%d)", hidden))
		}
	}
	return err
}

func otherCredentials(v reference.Variable, except string) string {
	var names []string
	for _, s := range v.Sources {
		if s.Field != except && (len(s.Credentials) > 0 || s.Issued()) {
			names = append(names, s.Field)
		}
	}
	if names == nil {
		return ""
	}
	return ", which also includes the credential " + strings.Join(access.Sorted(names), ", ")
}
