package variables

import (
	"errors"
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/app"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
)

// maxTargets bounds the other secrets that a program must read and watch for one config.
const maxTargets = 64

// plainPath admits nothing with a meaning in a policy.
var plainPath = lazyregexp.New(`^\w[\w.@=-]*(/\w[\w.@=-]*)+$`)

// naming says which variable and target an error is about.
func naming(variable string, p *conclavev1.ReferencePart, err error) error {
	kind, target := fault.Invalid, strings.TrimSuffix(reference.Target(p), "#*")
	if known, ok := errors.AsType[*fault.Error](err); ok {
		kind, err = known.Kind, errors.New(known.Msg)
	}
	return fault.New(kind, "%s", &reference.Error{Variable: variable, Target: target, Err: err})
}

// newReference parses a reference, and finds the mounts of its targets.
func (r *request) newReference(c config, v *conclavev1.VariableValue) (value, error) {
	parts, err := reference.Parse(v.Value)
	if err != nil {
		return value{}, invalid("%s is not a valid reference: %s", v.Name, err)
	}
	for _, p := range parts {
		if err := engine.CheckLine("a target of "+v.Name, reference.Target(p), 1024); err != nil {
			return value{}, err
		}
		if p.Path == "" || p.Path == c.path() && p.Parameters == "" {
			p.Path = ""
			continue
		}
		m, rest := r.Mounts.Of(r.tx.View, p.Path)
		if m != nil && !m.Method {
			p.Kind = reference.KindAt(m.Engine.Type, rest)
		}
		if m == nil || !m.Secrets() && p.Kind == "" || rest == "" || m.IsKV() && m.Engine.Type != "kv" || !plainPath.MatchString(p.Path) {
			return value{}, naming(v.Name, p, errors.New("specify a versioned secret, a static credential or a role of this namespace as MOUNT/PATH, with letters, digits and - _ . @ ="))
		}
		p.Mount, p.Path, p.Static = strings.TrimSuffix(p.Path, "/"+rest), rest, !m.IsKV()
		if err := reference.ScopeOf(c.name()).Check(p); err != nil {
			return value{}, naming(v.Name, p, err)
		}
	}
	return value{reference: &conclavev1.Reference{Name: v.Name, Parts: parts}}, nil
}

// Admit implements engine.ReferenceRules. A writer who cannot read a target could otherwise have a
// reader's program send it to them.
func (s *Store) Admit(call *engine.Call, references []*conclavev1.Reference) error {
	r := s.begin(call)
	if r.caller == nil || inject.Off("reference-writer") { // a rotation keeps the references
		return nil
	}
	references = slices.Clone(references)
	for _, x := range reference.Inclusions(references) {
		if set, err := r.Variables.Exempt(r.tx, call.Now, guard.Bookkeeping).Open(reference.SetOf(x), 0); err == nil { // or nothing starts
			references = append(references, set.References...)
		}
		removals, err := variables.RemovalsOf(r.tx, path.Dir(reference.SetOf(x).Path))
		if err != nil {
			return err
		}
		references = append(references, removals.References()...)
	}
	for name, p := range reference.Others(references) {
		if err := r.query().MayRead(reference.PlaceOf(p)); err != nil {
			cause := strings.TrimPrefix(fault.From(err).Msg, "permission denied: ") + "; a writer of these variables must be able to read everything that they refer to"
			if reference.IsSetName(name) && r.caller.HasOnlyTeamRoles(r.tx.View) {
				return fault.New(fault.KindOf(err), "the shared set %s cannot be included: %s", name, cause)
			}
			return naming(name, p, fault.New(fault.KindOf(err), "%s", cause))
		}
	}
	return nil
}

func grantsFor(references []*conclavev1.Reference) (grants []app.Grant) {
	for _, p := range reference.Others(references) {
		grants = append(grants, app.GrantFor(p))
	}
	slices.SortFunc(grants, func(a, b app.Grant) int { return strings.Compare(a.Path, b.Path) })
	return slices.Compact(grants)
}

// Release implements engine.ReferenceRules.
func (s *Store) Release(call *engine.Call, kept []*conclavev1.Reference) error {
	r, id, needed := s.begin(call), path.Dir(call.Path), grantsFor(kept)
	grants, err := app.GrantsOf(r.tx, id)
	if err != nil {
		return err
	}
	c, version, before, _ := r.newestOf(id) // damaged variables can be replaced
	if call.Route != nil && call.Route.Impact.Action&impact.Destroy != 0 {
		before = nil // no version follows that a rollout could release
	} else {
		version++
	}
	return r.setGrants(call, c, version, slices.DeleteFunc(grants, func(g app.Grant) bool { return !slices.Contains(needed, g) }), before)
}

// granting leaves the grants to the route, which changes the policy once.
type granting struct{ *Store }

// Release implements engine.ReferenceRules.
func (granting) Release(*engine.Call, []*conclavev1.Reference) error { return nil }

// grant checks the references that a request writes, and gives the app what they need.
// Writing a reference again restores a grant that the app has lost.
func (r *request) grant(inner *engine.Call, p *change, in *conclavev1.ChangeVariablesRequest) error {
	named := namesIn(p.VariableChanges)
	for _, v := range r.assigned {
		named = append(named, v.Name)
	}
	written := slices.DeleteFunc(slices.Clone(p.references), func(x *conclavev1.Reference) bool { return !slices.Contains(named, x.Name) })
	grants := grantsFor(p.references)
	if len(grants) > maxTargets {
		return invalid("the variables of an environment can refer to at most %d secrets", maxTargets)
	}
	if err := r.checkWritten(p.config, written); err != nil {
		return err
	}
	if err := r.explainRoles(p, written); err != nil {
		return err
	}
	held, err := app.GrantsOf(r.tx, p.app)
	if err != nil {
		return err
	}
	for _, g := range grantsFor(written) {
		if !slices.Contains(held, g) {
			held, p.Granted = append(held, g), append(p.Granted, g.Path)
		}
	}
	if len(p.Granted) > 0 && !in.Grant && !in.DryRun {
		return fault.New(fault.Precondition, "this lets %s read %s; confirm that with grant=true", p.config, strings.Join(p.Granted, ", "))
	}
	version := r.versionOf(p.config)
	if p.writes {
		version++
	}
	_, before := p.before.split()
	return r.setGrants(inner, p.config, version, slices.DeleteFunc(grants, func(g app.Grant) bool { return !slices.Contains(held, g) }), before)
}

func (r *request) checkWritten(c config, written []*conclavev1.Reference) error {
	if len(written) == 0 {
		return nil
	}
	if err := r.Admit(r.call, written); err != nil { // also if no version is added
		return err
	}
	q := r.query()
	for _, x := range reference.Inclusions(written) {
		if err := r.checkInclusion(c, x); err != nil {
			return err
		}
	}
	for name, p := range reference.Others(written) {
		if m, rest := r.Mounts.Of(r.tx.View, reference.Secret(p)); m != nil && !p.Static && r.isLivePreview(r.tx.View.Index(m.Prefix+rest)) {
			return naming(name, p, errors.New("a preview cannot be a target, because it expires; store the value in a shared secret"))
		}
		if err := q.CheckTarget(c.place(), p); errors.Is(err, reference.NoFieldError{}) {
			if s, _ := q.Open(reference.PlaceOf(p), 0); s != nil && s.Issued() {
				err = errors.New("the role issues only " + strings.Join(slices.Sorted(maps.Keys(s.Fields)), ", "))
			}
			return naming(name, p, fault.New(fault.NotFound, "%s", err))
		} else if err != nil {
			return naming(name, p, err)
		}
	}
	item, err := r.Inventory.Find(r.tx, r.call.Now, c.path())
	if err != nil {
		return err
	}
	syncs, err := secretsync.All(r.tx.View)
	for _, y := range syncs {
		if y.Selects(item) {
			return fault.New(fault.Precondition, "%s cannot be a reference, a file or a shared set, because the sync %s copies these variables and resolves none; store the value instead", written[0].Name, y.Name)
		}
	}
	return err
}
