package variables

import (
	"cmp"
	"context"
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

func (s *Store) readEnvironment(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.ServiceEnvironment, error) {
	return s.assessEnvironment(call, in, false)
}

// readSettings has a route of its own, because scripts log the output of the other one.
func (s *Store) readSettings(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.ServiceEnvironment, error) {
	e, err := s.assessEnvironment(call, in, true)
	var shown []string
	for _, v := range e.GetVariables() {
		if v.Setting != nil {
			shown = append(shown, v.Name)
		}
	}
	call.AuditList("settings_shown", shown)
	return e, err
}

// isPlainSetting reports whether a page can show a value without a click.
func isPlainSetting(v reference.Variable, info *conclavev1.VariableInfo) bool {
	isLiteral := !v.Reference && !info.GetFile()
	return isLiteral && v.Kind() == reference.Setting && info.Status == nil && variables.MayShow(v.Name, v.Value)
}

func (s *Store) assessEnvironment(call *engine.Call, in *conclavev1.Nothing, withSettings bool) (*conclavev1.ServiceEnvironment, error) {
	r := s.begin(call)
	c, err := r.named(in)
	if err != nil {
		return nil, err
	}
	e := r.describe(c, true)
	if !e.Readable || e.Unknown != "" {
		return e, nil
	}
	ages := &rotation.Ages{Query: r.query()}
	if e.Roles, err = ages.Query.UsableRoles(reference.ScopeOf(c.name())); err != nil {
		return nil, err
	}
	if e.Rollout, err = r.failedRollout(c); err != nil {
		return nil, err
	}
	running, err := r.runningLeaks(ages.Query, c)
	for _, name := range slices.Sorted(maps.Keys(running)) {
		if !slices.ContainsFunc(e.Variables, func(v *conclavev1.VariableInfo) bool { return v.Name == name }) {
			call.Warn("%s was removed, but a running program still has its leaked value; restart the programs of %s", name, c)
		}
	}
	if err != nil || len(e.Variables) == 0 {
		return e, err
	}
	e.Variables, err = s.assessAll(ages, c, running, withSettings)
	return e, err
}

// assessAll describes each variable of an environment that the caller can read, and its sets that
// fail.
func (s *Store) assessAll(ages *rotation.Ages, c config, running map[string][]string, withSettings bool) (all []*conclavev1.VariableInfo, err error) {
	own, err := ages.Query.Open(c.place(), 0)
	if err != nil {
		return nil, err
	}
	view := ages.Query.Environment(c.place(), own.Content)
	resolved := slices.SortedFunc(view.Variables(), func(a, b reference.Variable) int { return strings.Compare(a.Name, b.Name) })
	unfit, err := ages.Query.Unfit(c.place(), resolved)
	if err != nil {
		return nil, err
	}
	for _, v := range resolved {
		d, err := s.assess(ages, v, running, unfit[v.Name])
		if err != nil {
			return nil, err
		}
		if set := view.Entry(v.Name).HiddenSet(); set != "" {
			d.Variable.Overrides = &set
		}
		if withSettings && isPlainSetting(v, d.Variable) {
			d.Variable.Setting = &v.Value
		}
		all = append(all, d.Variable)
	}
	return all, nil
}

// addProblems gives the described variables of a readable environment their statuses.
func (r *request) addProblems(c config, e *conclavev1.ServiceEnvironment) error {
	if len(e.Variables) == 0 {
		return nil
	}
	ages := &rotation.Ages{Query: r.query()}
	running, err := ages.Query.RunningLeaks(c.place())
	if err != nil {
		return err
	}
	assessed, err := r.assessAll(ages, c, running.Holders, false)
	byName := map[string]*conclavev1.VariableInfo{}
	for _, v := range assessed {
		byName[v.Name] = v
	}
	for _, v := range e.Variables {
		if a := byName[v.Name]; a != nil {
			v.Status, v.Problem = a.Status, a.Problem
		}
	}
	return err
}

// named returns the request's environment to a caller who can see the names in it.
func (r *request) named(*conclavev1.Nothing) (config, error) {
	c, err := r.find(r.call.Param("environment"))
	if err == nil && !r.maySeeNames(c) {
		_, err = r.read(c, 0) // for the usual denial
	}
	return c, err
}

// runningLeaks returns the programs that run with a leaked value, by variable.
func (r *request) runningLeaks(q *variables.Query, c config) (map[string][]string, error) {
	running, err := q.RunningLeaks(c.place())
	if running.Unknown {
		r.call.Warn("a running program of %s uses a version that is no longer available, and may have a leaked value; restart it", c)
	}
	for _, name := range slices.Sorted(maps.Keys(running.CutOff)) {
		r.call.Warn("Not verified: programs had a leaked value of %s when their token ended; make sure that they have stopped: %.300s", name, strings.Join(access.Sorted(running.CutOff[name]), ", "))
	}
	return running.Holders, err
}

// assess returns the kind, age, status, mark and sources of a variable. Unfit is why a program
// cannot get it, or nil.
func (s *Store) assess(ages *rotation.Ages, v reference.Variable, running map[string][]string, unfit error) (*conclavev1.VariableDetails, error) {
	q := ages.Query
	own, err := q.Open(v.Sources[0].Place, 0)
	if err != nil {
		return nil, err
	}
	info, status := own.Info[v.Name], ""
	d := &conclavev1.VariableDetails{Variable: info}
	if v.Set != "" {
		info.Set = &v.Set
	}
	if !v.Reference && v.Value == "" {
		info.Empty = new(true)
	}
	var trouble rotation.Trouble
	for _, source := range storedSources(v) {
		place := describePlace(q, source.Place, source.Field)
		d.Sources = append(d.Sources, place)
		if len(source.Credentials) == 0 {
			continue
		}
		since, own, err := ages.Of(source.Place, source.Field)
		if err != nil {
			return nil, err
		}
		found, err := s.rotations.TroubleOf(ages, source.Place, source.Field)
		if err != nil {
			return nil, err
		}
		if scheduled, err := ages.IsScheduled(source.Place, source.Field); err != nil {
			return nil, err
		} else if scheduled {
			info.Scheduled = &scheduled
		}
		if trouble.Status == "" || found.Status == "leaked" {
			trouble = found
		}
		place.Changed, place.Status, status = inventory.Stamp(since), own, rotation.MostSevere(status, own)
		if info.Oldest == nil || since.Before(info.Oldest.AsTime()) {
			info.Oldest = cmp.Or(place.Changed, info.Oldest)
		}
	}
	if trouble.Status != "" {
		status, info.Problem = trouble.Status, new(v.Name+trouble.Problem)
	}
	info.Kind = new(string(v.Kind()))
	if info.GetDeclared() == string(reference.Credential) { // also if a schedule has moved it to a public field
		info.Kind = info.Declared
	}
	if v.Err != nil {
		if status, info.Problem = "broken", new(v.Err.Error()); !q.SeesAll(v) {
			status = "not-checked"
		}
	} else if unfit != nil {
		status, info.Problem = "broken", new(unfit.Error())
	}
	d.Leaked, err = q.Leaked(v)
	if d.Leaked != nil || trouble.Status == "leaked" {
		status = "leaked"
	} else if len(running[v.Name]) > 0 {
		problem := v.Name + " was replaced, but a running program still has its leaked value; restart the programs that '" + scopeOf(v).Command("env inspect %s", v.Name) + "' names"
		status, info.Problem = "leaked", cmp.Or(info.Problem, &problem)
	}
	if status != "" {
		info.Status = &status
	}
	return d, err
}

// scopeOf returns the environment that receives a variable.
func scopeOf(v reference.Variable) advice.Scope {
	return advice.ForApp(path.Dir(cmp.Or(v.Includer, v.Sources[0].Place).Path))
}

// storedSources returns each source once, and the text of a reference only if it has a credential.
func storedSources(v reference.Variable) (all []reference.Source) {
	for i, s := range v.Sources {
		same := func(x reference.Source) bool { return x.Place == s.Place && x.Field == s.Field }
		if (i > 0 || !v.Reference || len(s.Credentials) > 0) && !slices.ContainsFunc(all, same) {
			all = append(all, s)
		}
	}
	return all
}

func describePlace(q *variables.Query, p reference.Place, field string) *conclavev1.VariablePlace {
	place := &conclavev1.VariablePlace{Path: p.String(), Field: field}
	if app := variables.AppOf(q.Tx.View, p); app != "" {
		place.Service, place.Environment = path.Dir(app), path.Base(app)
	}
	return place
}
