package variables

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// The fields of a secret that a credential has moved to.
const valueField, idField, previousField = "value", "id", "previous"

// schedulePlan is a schedule, and the move of its credential out of the config.
type schedulePlan struct {
	credential
	settings *conclavev1.RotationSchedule
	// stopped are the settings of a schedule that was stopped.
	stopped *conclavev1.RotationSchedule
	// These are passed on in rotation.Start.
	attended, onlySave bool
	// fieldsNow are those of the secret that has the credential.
	fieldsNow map[string]string
	// secret is the credential without the URL around it, and target the secret that is rotated.
	secret string
	target reference.Place
	// fields are added to the target. Moved has the new parts of each variable that they come from.
	fields map[string]string
	moved  map[string][]*conclavev1.ReferencePart
	before set
	// others link the variables of other services to the target.
	others []*schedulePlan
}

// planRotation keeps the saved settings. Only "adopt rotate" brings its own, which come from the
// server's files.
func (r *request) planRotation(in *conclavev1.WriteScheduleRequest) (*schedulePlan, error) {
	p, err := r.loadSchedule()
	if err != nil {
		return nil, err
	}
	s := p.settings
	save := p.home.scope().Command("env schedule %s", p.variable.Name)
	withoutSettings := &conclavev1.WriteScheduleRequest{Here: in.Here, Compromised: in.Compromised, DryRun: in.DryRun, Basis: in.Basis}
	switch {
	case p.adopted && in.Rotator == rotation.Database:
		err = cmp.Or(p.merge(in), r.chooseWorker(p, in))
	case !proto.Equal(in, withoutSettings):
		err = invalid("a rotation takes no settings; save them with '%s', and then rotate", save)
	case s.Rotator == "":
		err = fault.New(fault.Precondition, "%s has no schedule; save one first, as 'conclave env schedule --help' describes", p.variable.Name)
	case s.Rotator == rotation.Random && in.Here:
		err = invalid("random runs in the cluster; omit --here")
	case s.Worker != "":
		err = r.chooseWorker(p, in)
	case s.Rotator != rotation.Random && !in.Here:
		err = fault.New(fault.Precondition, "the schedule has no worker; add --here, or name one with '%s --on SERVICE'", save)
	}
	if err = cmp.Or(err, r.planTarget(p)); err != nil {
		return nil, err
	}
	return p, r.permitRotation(p.target, impact.Reveal|impact.Change|impact.Send, in.DryRun)
}

func (r *request) planSaving(in *conclavev1.WriteScheduleRequest) (*schedulePlan, error) {
	if in.Here || in.Compromised {
		return nil, invalid("here and compromised apply only to a rotation; see 'conclave env rotate --help'")
	}
	p, err := r.loadSchedule()
	if err != nil {
		return nil, err
	}
	p.onlySave = true
	if err := cmp.Or(p.merge(in), r.chooseWorker(p, in), r.planTarget(p)); err != nil {
		return nil, err
	}
	switch {
	case rotation.IsDatabase(p.settings.Rotator):
		err = r.planLinks(p, in)
	case in.IdVariable+in.PreviousVariable != "" || len(p.moved) > 0:
		if err = r.loadVariables(p, in.DryRun); err == nil {
			err = cmp.Or(p.addCompanion(in.IdVariable, idField, &p.settings.IdField), p.addCompanion(in.PreviousVariable, previousField, &p.settings.PreviousField))
		}
	}
	if err != nil {
		return nil, err
	}
	return p, r.permitRotation(p.target, impact.Reveal|impact.Change|impact.Send, in.DryRun)
}

func (r *request) loadSchedule() (p *schedulePlan, err error) {
	p = &schedulePlan{fields: map[string]string{}, moved: map[string][]*conclavev1.ReferencePart{}}
	if p.credential, err = r.locate(); err != nil {
		return nil, err
	}
	if p.settings, p.stopped, err = r.rotations.SavedSettings(r.callAbout(p.Place)); err != nil {
		return nil, err
	}
	if source, err := r.query().Open(p.Place, 0); err == nil { // otherwise p.Err says why
		p.fieldsNow = source.Fields
	}
	return p, p.Err
}

// loadVariables precedes making some of them references.
func (r *request) loadVariables(p *schedulePlan, dry bool) (err error) {
	if err := r.permitRotation(p.home.place(), impact.Reveal|impact.Change, dry); err != nil {
		return err
	}
	p.before, err = r.load(p.home, 0)
	return err
}

// targetsText names the references that another variable needs.
func (p *schedulePlan) targetsText() string {
	text := "${" + reference.Target(p.part(p.settings.Field, false)) + "}"
	if rotation.Alternates(p.settings) {
		text += " and, for the username, ${" + reference.Target(p.part(p.settings.IdField, false)) + "}"
	}
	return text
}

func (p *schedulePlan) part(field string, inURL bool) *conclavev1.ReferencePart {
	return &conclavev1.ReferencePart{Mount: p.target.Mount, Path: p.target.Path, Field: field, Url: inURL}
}

func (r *request) planTarget(p *schedulePlan) error {
	s, around := p.settings, codec.AroundPassword(p.Value)
	_, password := codec.AccountIn(p.variable.Value)
	lacksPassword := around.Password == "" && strings.Contains(p.Value, "://") && rotation.IsDatabase(s.Rotator)
	p.target, p.secret = p.Place, p.Value
	switch {
	case s.Field != "" && s.Field != p.Field:
		return invalid("%s already has the schedule of %s, and a secret can have only one; rotate that, or store this credential separately", p.Place, s.Name)
	case p.adopted && p.Field == "base64":
		return invalid("%s is a binary file; replace it with 'conclave adopt replace'", s.Name)
	case password != "" && s.Rotator == rotation.Random:
		return invalid("%s contains a password, whose issuer would not know a random one; use database or a script", s.Name)
	case around.Ambiguous, lacksPassword:
		return invalid("%s has no password that all programs read alike; percent-encode its special characters, or store it in a variable of its own", s.Name)
	case p.Place != p.home.place() && around.Password != "":
		return invalid("%s#%s is a whole connection string; store its password in a field of its own, and refer to that", p.Place, p.Field)
	case p.Place != p.home.place():
		s.Field = p.Field
		return nil
	}
	p.target.Path = p.home.app + "/" + p.Field
	for n := 2; r.tx.View.RevisionOf(p.home.mount.Prefix+p.target.Path) != 0; n++ {
		p.target.Path = fmt.Sprint(p.home.app, "/", p.Field, ".", n)
	}
	parts := []*conclavev1.ReferencePart{{Text: around.Before}, p.part(valueField, around.InURL), {Text: around.After}}
	s.Field, p.secret = valueField, cmp.Or(around.Password, p.Value)
	p.fields[valueField], p.moved[p.Field] = p.secret, slices.DeleteFunc(parts, func(x *conclavev1.ReferencePart) bool { return x.Text+x.Field == "" })
	if !plainPath.MatchString(p.target.Path) {
		return invalid("no secret can be named after %q; rename the variable", p.Field)
	}
	return nil
}

// addCompanion moves a variable that changes with the credential, unless it refers to the target.
func (p *schedulePlan) addCompanion(name, field string, setting *string) error {
	v := p.before[name]
	switch parts := v.reference.GetParts(); {
	case name == "":
	case len(parts) == 1 && reference.PlaceOf(parts[0]) == p.target && parts[0].Field != p.settings.Field:
		*setting = parts[0].Field
	case v.reference != nil, p.moved[name] != nil, *setting != "", path.Dir(p.target.Path) != p.home.app, p.settings.Field != valueField:
		return invalid("%.80s must refer to another field of %s; see 'conclave env set --help'", name, p.target)
	case !v.isSet() && field == idField, dotenv.CheckNames([]string{name}) != nil:
		return invalid("%s has no variable %.80q; see '%s'", p.home, name, p.home.scope().Command("env list"))
	default:
		*setting, p.fields[field], p.moved[name] = field, string(v.text()), []*conclavev1.ReferencePart{p.part(field, false)}
		if !v.isSet() {
			p.fields[field] = p.secret
		}
	}
	return nil
}

// after returns the variables with references to what has moved. References cannot be nested, so
// those to a moved variable get its parts.
func (p *schedulePlan) after(inSet bool) set {
	all := maps.Clone(p.before)
	for name, parts := range p.moved {
		all[name] = value{reference: &conclavev1.Reference{Name: name, Parts: parts}, file: all[name].file}
	}
	for name, v := range all {
		if reference.IsInclusion(v.reference) {
			continue
		}
		var parts []*conclavev1.ReferencePart
		for _, part := range v.reference.GetParts() {
			switch to := p.moved[part.Field]; {
			case part.Path == "" && len(to) == 1:
				parts = append(parts, replacing(inSet, part, p.part(to[0].Field, part.Url))...)
			case part.Path == "" && to != nil && !part.Url:
				parts = append(parts, replacing(inSet, part, to...)...)
			default:
				parts = append(parts, part)
			}
		}
		if parts != nil {
			all[name] = value{reference: &conclavev1.Reference{Name: name, Parts: parts}, file: v.file}
		}
	}
	return all
}

// replacing lets the services that include a set still override a name that has been replaced.
func replacing(inSet bool, name *conclavev1.ReferencePart, with ...*conclavev1.ReferencePart) (all []*conclavev1.ReferencePart) {
	if !inSet {
		return with
	}
	for _, part := range with {
		part = proto.CloneOf(part)
		part.Replaces = &name.Field
		all = append(all, part)
	}
	return all
}

// extract writes the moved fields to the target, and leaves references in the config.
func (r *request) extract(ctx context.Context, p *schedulePlan) error {
	if len(p.moved) == 0 {
		return r.writeTarget(ctx, p)
	}
	for name := range p.moved {
		if variables.IsSet(r.tx.View, p.home.app) { // its includers follow its references
			break
		}
		users, hidden, err := r.query().Dependents(p.home.place(), name)
		users = slices.DeleteFunc(users, func(d *conclavev1.Dependent) bool { return d.Service == path.Dir(p.home.app) })
		if err != nil || len(users)+hidden > 0 {
			return cmp.Or(err, invalid("%s is also used by %s; store it in a shared secret first, and refer to that", name, reference.Services(users, hidden)))
		}
	}
	if len(p.fields) > 0 {
		if err := r.rotations.CheckExtraction(r.tx.View, r.call.Now, p.home.place().String(), p.target.String()); err != nil {
			return err
		}
	}
	if err := r.writeTarget(ctx, p); err != nil {
		return err
	}
	after := p.after(variables.IsSet(r.tx.View, p.home.app))
	literals, references := after.split()
	c := &change{config: p.home, VariableChanges: compare(p.before, after), references: references, before: p.before, writes: true}
	inner := r.callTo(c.mount, c.name())
	inner.Options.References = granting{r.Store}
	if _, err := c.mount.Engine.Credentials.Values.PutReferences(inner, putOf(literals, r.versionOf(p.home)), references); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(p.moved)) {
		if p.before[name].reference == nil {
			r.notes = append(r.notes, r.nameOf(p.home, name)+" becomes a reference.")
		}
	}
	r.call.AuditList("variables_changed", namesIn(c.VariableChanges))
	return r.grant(inner, c, &conclavev1.ChangeVariablesRequest{Grant: true})
}

// nameOf omits the service of the request.
func (r *request) nameOf(c config, name string) string {
	return strings.TrimPrefix(rotation.VariableKey(c.app, "", name), r.call.Param("owner")+"/"+r.call.Param("name")+":")
}

func putOf(object []byte, version uint32) *conclavev1.PutRequest {
	return &conclavev1.PutRequest{Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: object}}, CheckAndSet: &version}
}

// writeTarget gives a new target the sensitivity, age and readers of the credential.
func (r *request) writeTarget(ctx context.Context, p *schedulePlan) error {
	if len(p.fields) == 0 {
		return nil
	}
	m, _ := r.Mounts.Of(r.tx.View, p.target.String())
	q, values, to := r.query(), m.Engine.Credentials.Values, r.callTo(m, p.target.Path)
	source, err := q.Open(p.Place, 0)
	item, failure := q.ItemAt(p.Place)
	if err = cmp.Or(err, failure); err != nil {
		return err
	}
	var version uint32
	if p.Place == p.target {
		version = item.Version
	}
	fields, _ := json.Marshal(p.fields) // strings always encode
	if version != 0 {
		stored, err := q.Guard.Value(r.tx, r.call.Now, r.caller, m, p.target.Path)
		if err != nil {
			return err
		}
		fields = object.Merge(stored.GetObject(), fields)
	}
	put := putOf(fields, version)
	put.Metadata = &conclavev1.Metadata{Sensitivity: &item.Sensitivity}
	if p.settings.IdField != "" {
		public := p.settings.IdField
		if declared := source.Custom[class.PublicKey]; version != 0 && declared != "" {
			public = declared + "," + public
		}
		put.Metadata.CustomMetadata = &conclavev1.CustomMetadata{Merge: true, Fields: map[string]string{class.PublicKey: public}}
	}
	// The credential had no class of its own, and none describes a value with an ID or a
	// predecessor.
	to.Options.RequiredMetadata = slices.DeleteFunc(slices.Clone(to.Options.RequiredMetadata), func(label string) bool { return label == "class" })
	if _, err := values.PutReferences(to, put, nil); err != nil || version != 0 {
		return err
	}
	if _, err := engine.Ask(ctx, r.call, "readers", func(ctx context.Context) ([]string, error) { return r.Readers.Flush(ctx), nil }); err != nil {
		return err
	}
	audience, err := q.WhoHad(r.context(), variables.Wanted{Sources: []reference.Source{{Place: p.Place, Field: p.Field, Credentials: source.Credentials[p.Field]}}, Within: p.Place})
	if err != nil {
		return err
	}
	made, err := q.Since(source, p.Field)
	return cmp.Or(err, values.Backdate(to, cmp.Or(made, item.Made)), readers.CarryField(r.tx, r.call.Now, item.Key, p.home.mount.Prefix+p.target.Path, audience.Holders))
}
