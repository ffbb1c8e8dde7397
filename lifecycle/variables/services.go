package variables

import (
	"bytes"
	"context"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/turn"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

// stage orders environments from development to production.
func stage(environment string) int {
	switch environment {
	case "local", "dev", "development":
		return 0
	case "stage", "staging":
		return 2
	case "prod", "production":
		return 3
	}
	return 1
}

// configsOf returns the environments of a service, unless the caller can see the names in none.
func (r *request) configsOf(service string) (all []config) {
	for record, x := range r.tx.View.Scan(app.Prefix+service+"/", "") {
		if id := record[len(app.Prefix):]; path.Dir(id) == service {
			all = append(all, r.configAt(id, app.IndexOf(x).Mount))
		}
	}
	if !slices.ContainsFunc(all, r.maySeeNames) {
		return nil
	}
	slices.SortStableFunc(all, func(a, b config) int { return stage(path.Base(a.app)) - stage(path.Base(b.app)) })
	return all
}

func (r *request) maySeeNames(c config) bool {
	return r.may(policy.Read, c.in("subkeys")) || r.may(policy.Read, c.in("data"))
}

// admitNames fails if an order or an approval requirement hides the names of a config.
func (r *request) admitNames(c config) error {
	names, _ := r.resolve(c.in("subkeys"))
	return r.Guard.CheckRead(cutoff.Call{View: r.tx.View, Now: r.call.Now, Caller: r.caller, Remote: r.remote(), Target: names})
}

// describe opens the secret only for its names.
func (r *request) describe(c config, withNames bool) *conclavev1.ServiceEnvironment {
	e := &conclavev1.ServiceEnvironment{Name: path.Base(c.app), Mount: c.mountPath, Path: c.name()}
	if variables.IsSet(r.tx.View, c.app) {
		e.Shared = new(true)
	}
	switch {
	case c.mount == nil:
		e.Unknown = "its mount no longer exists"
		return e
	case !r.maySeeNames(c):
		e.Unknown = "you have no permission to see its variables"
		return e
	}
	capability := policy.Update
	if e.Version = r.versionOf(c); r.tx.View.Index(c.mount.Prefix+c.name()) == nil {
		capability = policy.Create
	}
	e.Readable, e.Writable = r.query().MayRead(c.place()) == nil, r.may(capability, c.in("data"))
	if withNames && !e.Writable && r.mayPropose(c) == nil {
		e.Proposable = new(true)
	}
	err := r.admitNames(c)
	if err == nil && withNames && e.Version > 0 {
		e.Variables, err = c.mount.Engine.Credentials.Values.Variables(r.callTo(c.mount, c.name()))
	}
	if err != nil {
		e.Unknown = fault.From(err).Msg
	}
	if slices.ContainsFunc(e.Variables, (*conclavev1.VariableInfo).GetInclusion) {
		if err := r.describeLayers(c, e); err != nil {
			e.Unknown, e.Variables = fault.From(err).Msg, nil
		}
	}
	return e
}

// describeLayers adds the variables of the sets whose names the caller can see. The route of one
// environment reports a set that fails.
func (r *request) describeLayers(c config, e *conclavev1.ServiceEnvironment) error {
	exempt, caller := r.Variables.Exempt(r.tx, r.call.Now, guard.Bookkeeping), r.query()
	own, err := exempt.Open(c.place(), 0)
	if err != nil {
		return err
	}
	view, visible := exempt.Environment(c.place(), own.Content), map[string]*variables.Secret{"": own}
	for _, set := range view.Sets {
		if set.Err == nil && caller.MaySeeNames(set.Place) == nil {
			visible[set.Name], _ = exempt.Open(set.Place, 0) // the view has opened it
		}
	}
	e.Variables = slices.DeleteFunc(e.Variables, func(v *conclavev1.VariableInfo) bool { return !v.GetInclusion() })
	for _, x := range view.Entries {
		if visible[x.Set()] == nil {
			continue
		}
		info := visible[x.Set()].Info[x.Name]
		if set := x.Set(); set != "" {
			info.Set = &set
		}
		if set := x.HiddenSet(); set != "" && visible[set] != nil {
			info.Overrides = &set
		}
		e.Variables = append(e.Variables, info)
	}
	slices.SortFunc(e.Variables, func(a, b *conclavev1.VariableInfo) int { return strings.Compare(a.Name, b.Name) })
	return nil
}

func (s *Store) readService(_ context.Context, call *engine.Call, in *conclavev1.ReadServiceRequest) (*conclavev1.ServiceVariables, error) {
	return s.begin(call).service(in)
}

func (r *request) service(in *conclavev1.ReadServiceRequest) (*conclavev1.ServiceVariables, error) {
	configs := r.configsOf(r.call.Path)
	if configs == nil {
		return nil, fault.New(fault.NotFound, "the service %s does not exist, or you have no role in it; see 'conclave env services'", r.call.Path)
	}
	out, compared := &conclavev1.ServiceVariables{Owner: path.Dir(r.call.Path), Name: path.Base(r.call.Path)}, make([]set, len(configs))
	for i, c := range configs {
		e := r.describe(c, true)
		if out.Environments = append(out.Environments, e); !e.Readable || len(e.Variables) == 0 || !slices.Contains(in.Compare, e.Name) {
			continue
		}
		var err error
		if compared[i], err = r.readLayers(c); err != nil {
			return nil, err
		}
		for _, v := range e.Variables {
			if !compared[i][v.Name].isSet() { // an inclusion, or a variable of a set that the caller cannot read
				continue
			}
			if compared[i][v.Name].isEmpty() {
				v.Empty = new(true)
			}
			v.SameAs = out.Environments[slices.IndexFunc(compared, func(other set) bool { return other[v.Name].equal(compared[i][v.Name]) })].Name
		}
	}
	return out, nil
}

// readLayers returns the variables of a config, and those that it gets from the sets which the
// caller can read, as their layers store them.
func (r *request) readLayers(c config) (set, error) {
	own, err := r.read(c, 0)
	if err != nil || len(own.includes()) == 0 {
		return own, err
	}
	exempt := r.Variables.Exempt(r.tx, r.call.Now, guard.Bookkeeping)
	content, err := exempt.Content(c.place())
	if err != nil {
		return nil, err
	}
	view, layers := exempt.Environment(c.place(), content), map[string]set{"": own}
	for _, x := range view.Sets {
		if x.Err == nil && r.query().MayRead(x.Place) == nil {
			if layers[x.Name], err = r.read(r.configAt(path.Dir(x.Path), x.Mount), 0); err != nil {
				return nil, err
			}
		}
	}
	all := set{}
	for _, x := range view.Entries {
		all[x.Name] = layers[x.Set()][x.Name]
	}
	return all, nil
}

func (s *Store) list(_ context.Context, call *engine.Call, in *conclavev1.ListServicesRequest) (*conclavev1.ServiceList, error) {
	r := s.begin(call)
	if r.caller == nil {
		return nil, access.ErrAnonymous
	}
	if in.Summary && (in.Limit == 0 || in.Limit > maxSummarized) {
		return nil, invalid("a summary requires a limit of at most %d services", maxSummarized)
	}
	var ids []string
	for record := range r.tx.View.Scan(app.Prefix, "") {
		if id := record[len(app.Prefix):]; strings.Count(id, "/") == 2 && path.Dir(id) > in.After {
			ids = append(ids, path.Dir(id))
		}
	}
	out := new(conclavev1.ServiceList)
	for _, id := range access.Sorted(ids) {
		service := r.search(id, strings.ToUpper(in.Variable))
		if n := len(out.Services); service != nil && n > 0 && n == int(in.Limit) {
			out.NextAfter = new(out.Services[n-1].Owner + "/" + out.Services[n-1].Name)
			break
		} else if service != nil {
			out.Services = append(out.Services, service)
		}
	}
	for _, service := range out.Services {
		if in.Summary {
			if err := r.summarize(service); err != nil {
				return nil, err
			}
		}
	}
	return out, nil
}

const maxSummarized = 20

func (r *request) summarize(service *conclavev1.ServiceVariables) error {
	service.Environments = nil
	for _, c := range r.configsOf(service.Owner + "/" + service.Name) {
		e := r.describe(c, true)
		service.Environments = append(service.Environments, e)
		if !e.Readable || e.Unknown != "" {
			continue
		}
		if err := r.addProblems(c, e); err != nil {
			return err
		}
		progress, err := r.apps.Rollouts.Progress(r.tx.View, r.call.Now, c.app)
		if err != nil {
			return err
		}
		if progress.State != turn.Complete {
			e.Rollout = &conclavev1.Rollout{State: progress.State, Summary: progress.Summary}
		}
	}
	return nil
}

// search returns a service of the caller that has a matching variable, or that could have one.
func (r *request) search(id, text string) *conclavev1.ServiceVariables {
	service, found := &conclavev1.ServiceVariables{Owner: path.Dir(id), Name: path.Base(id)}, false
	configs := r.configsOf(id)
	if text != "" && !slices.ContainsFunc(configs, func(c config) bool { return r.mayMatch(c, text) }) {
		return nil
	}
	for _, c := range configs {
		e := r.describe(c, text != "")
		e.Variables = slices.DeleteFunc(e.Variables, func(v *conclavev1.VariableInfo) bool { return !strings.Contains(strings.ToUpper(v.Name), text) })
		service.Environments, found = append(service.Environments, e), found || text == "" || len(e.Variables) > 0 || e.Unknown != ""
	}
	if !found {
		return nil
	}
	return service
}

// mayMatch spares most services the work of describe. It is false only if the caller would see the
// names of a config, and none contains the text.
func (r *request) mayMatch(c config, text string) bool {
	if c.mount == nil || !r.maySeeNames(c) || r.admitNames(c) != nil {
		return true
	}
	matches := func(name []byte) bool { return containsUpper(name, text) }
	return r.versionOf(c) > 0 && !r.query().LacksName(c.place(), matches)
}

// containsUpper allocates only for a name with lowercase letters.
func containsUpper(name []byte, text string) bool {
	if slices.ContainsFunc(name, func(b byte) bool { return b >= 'a' }) {
		name = bytes.ToUpper(name)
	}
	return bytes.Contains(name, []byte(text))
}
