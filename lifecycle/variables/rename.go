package variables

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// A value's age and leak mark do not depend on its name. This file moves what does, and rejects a
// rename that something else cannot follow.

const maxRenamedEnvironments = 32

func errExists(c config, name string) error {
	return fault.New(fault.AlreadyExists, "%s already has the variable %s; edit it, or choose another name", c, name)
}

func errScheduled(name string, s *conclavev1.RotationSchedule) error {
	return fault.New(fault.Precondition, "the schedule of %s cannot follow a rename of %s; an admin must first run '%s --stop', and can save the schedule again afterward",
		s.Name, name, rotation.ScheduleCommand(s))
}

// rename returns the variables under their new names, with references that use those names. It sets
// r.renamed and r.kept.
func (r *request) rename(c config, before set, in *conclavev1.ChangeVariablesRequest) (set, error) {
	r.renamed, r.kept = map[string]string{}, map[string]bool{}
	renames := slices.DeleteFunc(slices.Clone(in.Set), func(v *conclavev1.VariableValue) bool { return v.Renames == nil })
	if len(renames) == 0 {
		return before, nil
	}
	moved := maps.Clone(before)
	for _, v := range renames {
		switch old := *v.Renames; {
		case !before[old].isSet() || reference.IsSetName(old):
			return nil, cmp.Or[error](r.errIncluded(c, old), fault.New(fault.NotFound, "%s has no variable %.80q; see '%s'", c, old, c.scope().Command("env list")))
		case old == v.Name || r.renamed[old] != "":
			return nil, invalid("specify one new name for %s, which differs from that name", old)
		default:
			r.renamed[old] = v.Name
			delete(moved, old)
		}
	}
	for _, v := range renames {
		if v.MustBeNew && moved[v.Name].isSet() {
			return nil, errExists(c, v.Name)
		}
		if v.From == "" || v.Value == "" && before[*v.Renames].comesFrom(reference.Database) { // other roles choose the names
			moved[v.Name] = before[*v.Renames]
		}
		r.kept[v.Name] = true
	}
	for name, v := range moved {
		if v.reference == nil || reference.IsSetName(name) {
			continue
		}
		v.reference = proto.CloneOf(v.reference)
		v.reference.Name, moved[name] = name, v
		for _, p := range v.reference.Parts {
			if next := r.renamed[p.Field]; p.Path == "" && next != "" {
				p.Field, r.kept[name] = next, true
			}
		}
	}
	for _, v := range in.Set {
		r.kept[v.Name] = r.kept[v.Name] && v.KeepValue
	}
	return moved, nil
}

// carryAnnotations gives renamed variables their notes and kinds. It also replaces those that a
// removed variable has left under the new name.
func (r *request) carryAnnotations(p *change, in *conclavev1.ChangeVariablesRequest) error {
	if len(r.renamed) == 0 {
		return nil
	}
	stored, err := p.mount.Engine.Credentials.Values.Variables(r.callTo(p.mount, p.name()))
	if err != nil {
		return err
	}
	k, err := r.kindsOf(p.config)
	if err != nil {
		return err
	}
	spans, err := p.mount.Engine.Credentials.Values.VariableSpans(r.callTo(p.mount, p.name()))
	if err != nil {
		return err
	}
	hadValue := map[string]bool{}
	for _, s := range spans {
		hadValue[s.Name] = true
	}
	var settings []string
	for _, old := range stored {
		name := r.renamed[old.Name]
		if !p.after[name].isSet() {
			continue
		}
		moved := &conclavev1.AnnotateVariableRequest{Variable: name, Note: new(old.GetNote())}
		p.moved = append(p.moved, moved)
		wasCredential := k.hasCredential(old.Name, p.before[old.Name])
		nameChangesKind := p.kept[name] && wasCredential != k.hasCredential(name, p.after[name])
		switch {
		case k.declaresCredential(old.Name), nameChangesKind && wasCredential:
			p.credentials = append(p.credentials, name)
		case k[old.Name] != "" && k[name] != k[old.Name], nameChangesKind:
			moved.Declared = new(string(reference.Setting))
			switch risk := riskOfSetting(name, hadValue[name]); {
			case risk == "":
			case r.may(policy.Update, p.in("metadata")):
				settings = append(settings, name)
			default:
				return fault.New(fault.Precondition, "only an admin can rename the setting %s to %s, because %s; choose another name, or ask an admin of the team", old.Name, name, risk)
			}
		}
	}
	p.credentials = access.Sorted(p.credentials)
	if len(settings) == 0 || in.DryRun {
		return nil
	}
	return r.permitSettings(p.config, strings.Join(settings, ","))
}

// riskOfSetting says why declaring a new name a setting could show a credential, or is empty. A
// declaration applies to all values of a name: those in its history, and later ones.
func riskOfSetting(name string, hadValue bool) string {
	const generated = "x7Kq9Zp2Lm4Vw8Rt" // only a name can make this a recognized credential
	switch credentials, isRecognized := reference.Classify(name, []byte(generated), ""); {
	case isRecognized && len(credentials) > 0:
		return "that is the name of a credential"
	case hadValue:
		return "the earlier values of that name would be shown"
	}
	return ""
}

// checkRenames looks at the layers around a written rename.
func (r *request) checkRenames(p *change) error {
	if len(r.renamed) == 0 {
		return nil
	}
	affected := []config{p.config}
	for _, x := range p.effects {
		if x.app != p.app {
			affected = append(affected, x.config)
		}
		for _, old := range slices.Sorted(maps.Keys(r.renamed)) {
			if err := x.checkRename(p, old, r.renamed[old]); err != nil {
				return err
			}
		}
	}
	for _, c := range affected {
		for _, preview := range r.previewsOf(c) {
			if err := r.checkPreviewFollows(preview); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkRename rejects a rename after which a service would get another value under the new name
// than it had under the old one, or than it had under the new one.
func (x effect) checkRename(p *change, old, name string) error {
	was, is, hidden := x.before.Entry(old), x.after.Entry(name), x.before.Entry(name)
	var problem string
	switch isOwn := x.app == p.app; {
	case isOwn && hidden.Set() != "":
		return fault.New(fault.AlreadyExists, "%s already gets %s from the shared set %s; choose another name", x, name, hidden.Set())
	case isOwn, was == nil, is == nil:
		return nil
	case was.Is(reference.FromService) && !is.Is(reference.FromService):
		problem = fmt.Sprintf("%s overrides %s; first give it %s too, with '%s'", x, old, name, x.scope().Command("env set %s", name))
	case was.Set() == path.Dir(p.app) && hidden != nil && hidden.Origin != was.Origin:
		problem = fmt.Sprintf("%s already has another %s; choose another name", x, name)
	default:
		return nil
	}
	if !x.readable {
		problem = fmt.Sprintf("a service that you cannot read has its own %s or %s; ask an admin of the team to rename it", old, name)
	}
	return fault.New(fault.Precondition, "%s", problem)
}

// checkPreviewFollows keeps the programs of a preview from getting the environment's value in
// place of their own.
func (r *request) checkPreviewFollows(c config) error {
	overrides, err := r.describePreview(c)
	if err != nil {
		return err
	}
	for _, old := range overrides.Variables {
		switch name := r.renamed[old]; {
		case name == "" || slices.Contains(overrides.Variables, name):
		case r.query().MayRead(c.place()) != nil:
			return fault.New(fault.Precondition, "a preview that you cannot read overrides %s; ask an admin of the team to rename it", old)
		default:
			return fault.New(fault.Precondition, "the preview %s of %s overrides %s; first give it %s too, with '%s'",
				c.preview, c, old, name, c.scope().Command("env set %s --preview %s", name, c.preview))
		}
	}
	return nil
}

// checkRenamedAddress rejects a rename after which a database schedule, which finds its address by
// the names of variables, would find another one or none.
func (r *request) checkRenamedAddress(at reference.Place, s *conclavev1.RotationSchedule) error {
	if len(r.renamed) == 0 {
		return nil
	}
	stored := &request{Store: r.Store, call: r.call, tx: r.tx.View.Begin(false)}
	before, err := r.rotations.AddressesInUse(stored.callAbout(at))
	if err != nil {
		return err
	}
	if after, err := r.rotations.AddressesInUse(r.callAbout(at)); err != nil || slices.Equal(before, after) {
		return err
	}
	return errScheduled(strings.Join(slices.Sorted(maps.Keys(r.renamed)), ", "), s)
}

func (s *Store) renameRoutes() []engine.Route {
	return []engine.Route{
		engine.Handle(engine.Write, "services/{owner}/{name}/rename-variable", "rename a variable in several environments in one transaction", s.renameEverywhere).
			AffectingFound(impact.Reveal|impact.Change|impact.Relabel, subjectsOf(s, (*request).planRenames)).
			Disclosing("Says whether variables exist. Requires reading and writing their secrets."),
	}
}

// planRenames returns a function for each environment, which makes its change.
func (r *request) planRenames(in *conclavev1.RenameVariableRequest) (all []func() (*conclavev1.VariableChanges, error), err error) {
	if n := len(in.Environments); n == 0 || n > maxRenamedEnvironments || len(access.Sorted(in.Environments)) < n {
		return nil, invalid("specify 1 to %d different environments", maxRenamedEnvironments)
	}
	request := &conclavev1.ChangeVariablesRequest{Set: []*conclavev1.VariableValue{{Name: in.NewName, Renames: &in.Name, KeepValue: true, MustBeNew: true}}}
	for _, environment := range in.Environments {
		one := r.begin(r.call)
		p, err := one.planIn(environment, request)
		r.subjects = append(r.subjects, one.subjects...)
		if err != nil {
			return nil, err
		}
		all = append(all, func() (*conclavev1.VariableChanges, error) { return p.VariableChanges, one.store(p, request) })
	}
	return all, nil
}

func (s *Store) renameEverywhere(_ context.Context, call *engine.Call, in *conclavev1.RenameVariableRequest) (*conclavev1.RenamedVariable, error) {
	steps, err := s.begin(call).planRenames(in)
	if err != nil {
		return nil, err
	}
	out := new(conclavev1.RenamedVariable)
	var changed []string
	for _, step := range steps {
		changes, err := step()
		if err != nil {
			return nil, err
		}
		out.Changes, changed = append(out.Changes, changes), append(changed, changes.Changed...)
	}
	call.AuditList("variables_added", []string{in.NewName})
	call.AuditList("variables_changed", access.Sorted(changed))
	call.AuditList("variables_removed", []string{in.Name})
	return out, nil
}
