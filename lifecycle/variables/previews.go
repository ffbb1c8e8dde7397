package variables

import (
	"cmp"
	"context"
	"maps"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

const (
	maxPreviews = 500
	// The lifetimes of a preview, in seconds.
	previewTTL, maxPreviewTTL = 7 * 86400, 30 * 86400
	// A write destroys the previous version, and schedules the destruction of the new one.
	previewImpact = impact.Change | impact.Destroy
)

var previewName = lazyregexp.New(`^\w[\w.-]{0,99}$`)

func (s *Store) previewRoutes() []engine.Route {
	const all = "variables/{owner}/{name}/{environment}/previews"
	return []engine.Route{
		engine.Handle(engine.Read, all, "list the previews of an environment", s.listPreviews).Affecting(impact.Probe).
			Disclosing("Returns the names of the variables in the previews that the caller can read without approval."),
		engine.Handle(engine.Write, all+"/{preview}", "create or change a preview, and set its expiration time", s.changePreview).
			AffectingFound(impact.Reveal|previewImpact, subjectsOf(s, (*request).planPreview)).
			Disclosing("Says which overrides differ. Requires reading the preview, its environment and their targets."),
		engine.Handle(engine.Delete, all+"/{preview}", "remove a preview permanently", s.removePreview).
			AffectingFound(impact.Reveal|previewImpact, subjectsOf(s, (*request).planRemoval)).
			Disclosing("Says whether a preview exists. Requires reading it."),
	}
}

func (c config) withPreview(name string) config {
	c.preview = name
	return c
}

func (r *request) isLivePreview(x *engine.Index) bool {
	return x != nil && x.Purge && !x.Gone && x.GoneAt > r.call.Now.Unix()
}

func (r *request) previewsOf(c config) (all []config) {
	prefix := c.mount.Prefix + c.app + "/" + reference.Previews + "/"
	for record, x := range r.tx.View.Scan(prefix, "") {
		if r.isLivePreview(x) {
			all = append(all, c.withPreview(strings.TrimPrefix(record, prefix)))
		}
	}
	return all
}

// findPreview authorizes reading the request's preview, which need not exist.
func (r *request) findPreview() (config, error) {
	if !previewName.MatchString(r.call.Param("preview")) {
		return config{}, invalid("the name of a preview must have 1 to 100 letters, digits and - _ . such as pr-42")
	}
	c, err := r.find(r.call.Param("environment"))
	if err != nil {
		return c, err
	}
	c = c.withPreview(r.call.Param("preview"))
	if !r.may(policy.Read, c.in("data")) { // so that a denial names the role for writing
		if err := r.permitPreview(c, engine.Write, new(conclavev1.PutRequest), true); err != nil {
			return c, err
		}
	}
	return c, r.imply(impact.Reveal, c, engine.Read, "data", new(conclavev1.GetRequest))
}

// permitPreview needs no policy for an identity with previews. A policy would also let it write
// secrets that never expire.
func (r *request) permitPreview(c config, verb engine.Verb, input proto.Message, dryRun bool) error {
	identity, err := app.IdentityOf(r.tx, r.Mounts, c.app, r.caller)
	if err != nil {
		return err
	}
	subject := engine.Subject{Action: previewImpact, Path: c.path()}
	if !identity.GetPreviews() {
		subject.Implies = []engine.ImpliedRequest{{Verb: verb, Path: c.in("data"), Input: input}}
		if err = r.call.Permit(subject.Implies[0]); err != nil && identity != nil {
			return fault.New(fault.Denied, "permission denied: this identity cannot write previews; an admin can add it again with --previews; see 'conclave app identity add --help'")
		}
	}
	if !dryRun || err != nil {
		r.subjects = append(r.subjects, subject)
	}
	return err
}

func checkPreview(in *conclavev1.ChangePreviewRequest) error {
	switch {
	case in.TtlSeconds > maxPreviewTTL:
		return invalid("a preview can last at most 30 days; for longer, add an environment with 'conclave team env add'")
	case len(in.Set)+len(in.Unset) == 0:
		return invalid("specify variables to set or unset")
	}
	for _, v := range in.Set {
		if !proto.Equal(v, &conclavev1.VariableValue{Name: v.Name, Value: v.Value}) {
			return invalid("a preview contains only literal values; references, roles and files are set in its environment")
		}
	}
	return check(&conclavev1.ChangeVariablesRequest{Set: in.Set, Unset: in.Unset})
}

// planPreview returns a change whose before is nil if it creates the preview.
func (r *request) planPreview(in *conclavev1.ChangePreviewRequest) (p *change, err error) {
	p = new(change)
	if p.config, err = r.findPreview(); err != nil {
		return nil, err
	}
	parent := p.withPreview("")
	if variables.IsSet(r.tx.View, p.app) {
		return nil, invalid("a shared set has no previews; override the variable in the preview of each service")
	}
	inherited, err := r.read(parent, 0)
	_, references := inherited.split()
	removals, failure := variables.RemovalsOf(r.tx, p.app)
	// An override of DB_HOST decides where a program sends the password of a reference.
	if err = cmp.Or(err, failure, checkPreview(in), r.Admit(r.call, append(references, removals.References()...))); err != nil {
		return nil, err
	}
	if r.isLivePreview(r.tx.View.Index(p.mount.Prefix + p.name())) {
		p.before, err = r.load(p.config, 0)
	} else {
		err = r.admitPreview(p.config)
	}
	if err != nil {
		return nil, err
	}
	after := set{}
	maps.Copy(after, p.before)
	for _, name := range in.Unset {
		if delete(after, name); !p.before[name].isSet() {
			return nil, fault.New(fault.NotFound, "the preview %s does not override %.80q; see '%s'", p.preview, name, p.scope().Command("env previews"))
		}
	}
	for _, v := range in.Set {
		if after[v.Name] = (value{literal: quote(v.Value)}); inherited[v.Name].file {
			r.notes = append(r.notes, v.Name+" is a file, so programs get the path of a file with this value")
		}
	}
	literals, _ := after.split()
	p.VariableChanges, p.put = compare(p.before, after), putOf(literals, r.versionOf(p.config))
	p.put.Metadata = &conclavev1.Metadata{Class: conclavev1.Class_CLASS_VARIABLES.Enum()}
	if x := r.tx.View.Index(p.mount.Prefix + parent.name()); x != nil && x.Sensitivity != "" && p.before == nil {
		p.put.Metadata.Sensitivity = new(x.Sensitivity)
	}
	maps.Copy(inherited, after)
	return p, cmp.Or(r.permitPreview(p.config, engine.Write, p.put, in.DryRun), checkCollisions(inherited, p.Added))
}

func (r *request) admitPreview(c config) error {
	if len(r.previewsOf(c)) >= maxPreviews {
		return fault.New(fault.Precondition, "%s has %d previews, which is the limit; run '%s', or use a shorter --ttl", c, maxPreviews, c.scope().Command("env previews --remove NAME"))
	}
	users, _, err := r.Variables.Exempt(r.tx, r.call.Now, guard.Bookkeeping).Dependents(c.place(), "")
	if len(users) > 0 {
		return fault.New(fault.AlreadyExists, "a variable refers to %s; choose another name for the preview", c.path())
	}
	return err
}

func (s *Store) changePreview(_ context.Context, call *engine.Call, in *conclavev1.ChangePreviewRequest) (*conclavev1.PreviewChanges, error) {
	r := s.begin(call)
	p, err := r.planPreview(in)
	if err != nil {
		return nil, err
	}
	if in.DryRun {
		r.tx = r.tx.View.Begin(true)
	}
	inner, ttl := r.callTo(p.mount, p.name()), time.Duration(cmp.Or(in.TtlSeconds, previewTTL))*time.Second
	if err := p.mount.Engine.Credentials.Values.PutPreview(inner, p.put, call.Now.Add(ttl)); err != nil {
		return nil, err
	}
	preview, err := r.describePreview(p.config)
	if p.Version, p.Notes = r.versionOf(p.config), append(r.notes, inner.Warnings...); err == nil && !in.DryRun {
		p.Version++
		call.Audit("preview_expires", preview.Expires.AsTime().Format(time.RFC3339))
		call.AuditList("variables_added", p.Added)
		call.AuditList("variables_changed", p.Changed)
		call.AuditList("variables_removed", p.Removed)
	}
	return &conclavev1.PreviewChanges{Preview: preview, Created: p.before == nil, Changes: p.VariableChanges}, err
}

func (r *request) describePreview(c config) (*conclavev1.Preview, error) {
	stored, err := r.fetch(c.in("data"), nil)
	if err != nil {
		return nil, err
	}
	s := stored.(*conclavev1.GetResponse)
	out := &conclavev1.Preview{Name: c.preview, Path: c.path(), Expires: s.Version.Deleted, ChangedBy: s.Version.CreatedBy}
	for f := range object.Fields(s.Value.GetObject()) {
		out.Variables = append(out.Variables, f.Name())
	}
	return out, nil
}

func (s *Store) listPreviews(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PreviewList, error) {
	r := s.begin(call)
	if r.caller == nil {
		return nil, access.ErrAnonymous
	}
	parent, err := r.find(call.Param("environment"))
	if !r.maySeeNames(parent) {
		return nil, fault.New(fault.Denied, "permission denied: you cannot see the variables of %s; see 'conclave env services'", call.Path)
	} else if err != nil {
		return nil, err
	}
	out, q := new(conclavev1.PreviewList), r.query()
	for _, c := range r.previewsOf(parent) {
		if q.MayRead(c.place()) != nil {
			out.Hidden++
			continue
		}
		preview, err := r.describePreview(c)
		if err != nil {
			return nil, err
		}
		out.Previews = append(out.Previews, preview)
	}
	return out, nil
}

func (r *request) planRemoval(*conclavev1.Nothing) (config, error) {
	c, err := r.findPreview()
	if err != nil {
		return c, err
	}
	return c, r.permitPreview(c, engine.Delete, new(conclavev1.VersionsRequest), false)
}

func (s *Store) removePreview(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	r := s.begin(call)
	c, err := r.planRemoval(in)
	if err != nil {
		return nil, err
	}
	record := c.mount.Prefix + c.name()
	if x := r.tx.View.Index(record); x == nil || !x.Purge {
		return nil, fault.New(fault.NotFound, "%s has no preview %s; it may have expired", c, c.preview)
	}
	r.tx.Guard(record)
	r.tx.Delete(record)
	return new(conclavev1.Nothing), nil
}
