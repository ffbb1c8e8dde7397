package variables

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// maxNames is the number of variables that a set can have.
const maxNames = 10_000

func invalid(format string, args ...any) error { return fault.New(fault.Invalid, format, args...) }

// change is a planned write.
type change struct {
	config
	*conclavev1.VariableChanges
	put           *conclavev1.PutRequest
	references    []*conclavev1.Reference
	before, after set
	// conflicts and leaked name variables.
	conflicts, leaked []string
	// credentials name the variables that the change declares credentials.
	credentials []string
	// kept has the variables whose text a rename has taken from stored ones.
	kept map[string]bool
	// moved has the notes and the declared settings of renamed variables.
	moved []*conclavev1.AnnotateVariableRequest
	// unfit says why "conclave run" could not pass a changed variable to a program.
	unfit   map[string]error
	effects []effect
	// writes is false if the config already has the variables.
	writes bool
}

func check(in *conclavev1.ChangeVariablesRequest) error {
	written := slices.Clone(in.Promote)
	for _, v := range in.Set {
		if written = append(written, v.Name); strings.ContainsRune(v.Value, 0) {
			return invalid("%.80s contains a NUL character, which no environment variable can hold; encode the value, such as with base64", v.Name)
		}
	}
	slices.Sort(written)
	isWritten := func(name string) bool { _, found := slices.BinarySearch(written, name); return found }
	switch n := len(written) + len(in.Unset) + len(in.Include); {
	case in.Restore != "" && (n > 0 || in.Rollback != 0), in.Restore == "" && in.RestoreVersion != 0:
		return invalid("to roll back one variable, specify its name in restore, and no other change")
	case in.Restore == "" && (n == 0) == (in.Rollback == 0):
		return invalid("specify variables to set, unset or promote, or else a version to roll back to")
	case in.Describe && !in.DryRun:
		return invalid("describe requires dry_run")
	case n > maxNames:
		return invalid("a request can change at most %d variables", maxNames)
	case (in.From == "") != (len(in.Promote) == 0):
		return invalid("a promotion needs the names of variables, and the environment to copy them from")
	case slices.ContainsFunc(in.Unset, func(name string) bool { return isWritten(name) || slices.Contains(in.Include, name) }):
		return invalid("a request cannot both set and unset a variable")
	}
	if err := dotenv.CheckNames(written); err != nil {
		return invalid("%s", err)
	}
	return nil
}

func (r *request) plan(in *conclavev1.ChangeVariablesRequest) (*change, error) {
	return r.planIn(r.call.Param("environment"), in)
}

func (r *request) planIn(environment string, in *conclavev1.ChangeVariablesRequest) (*change, error) {
	c, err := r.find(environment)
	if err != nil {
		return nil, err
	}
	if r.call.Permit(engine.ImpliedRequest{Verb: engine.Read, Path: c.in("data"), Input: new(conclavev1.GetRequest)}) != nil {
		// The denial of the read would name a role that does not suffice.
		if err := r.imply(impact.Change, c, engine.Write, "data", putOf([]byte("{}"), 0)); err != nil {
			return nil, err
		}
	}
	before, err := r.read(c, 0)
	gone := fault.Is(err, fault.NotFound)
	if gone && in.Rollback == 0 { // starting from nothing would drop the other variables
		return nil, fault.New(fault.Precondition, "%s; or restore an earlier one with '%s'", fault.From(err).Msg, c.scope().Command("env rollback"))
	} else if err != nil && !gone {
		return nil, err
	}
	after, err := r.apply(c, before, in)
	if err != nil {
		return nil, err
	}
	if err := r.keepScheduled(c, before, after, in); err != nil {
		return nil, err
	}
	p := &change{config: c, before: before, after: after, VariableChanges: compare(before, after), kept: r.kept}
	p.ValueVersion = r.restored
	p.Version, p.writes = r.versionOf(c), gone || len(namesIn(p.VariableChanges)) > 0
	if p.conflicts, err = r.changedSince(c, namesIn(p.VariableChanges), before, in.BaseVersion); err == nil && !in.Describe {
		err = conflict(c, p.conflicts)
	}
	if err := cmp.Or(checkCollisions(after, p.Added), err); err != nil {
		return nil, err
	}
	if len(after) > max(maxNames, len(before)) {
		return nil, invalid("%s would have %d variables, and the limit is %d; unset some, or add fewer", c, len(after), maxNames)
	}
	if err := r.carryKinds(p, in); err != nil {
		return nil, err
	}
	if err := r.carryAnnotations(p, in); err != nil {
		return nil, err
	}
	var literals []byte
	literals, p.references = after.split()
	p.put = putOf(literals, p.Version)
	if p.Version == 0 {
		if p.put.Metadata = (&conclavev1.Metadata{Class: conclavev1.Class_CLASS_VARIABLES.Enum()}); in.Sensitivity != "" {
			p.put.Metadata.Sensitivity = &in.Sensitivity
		}
	}
	// A dry run needs the permission too, but no approval, and no audit record of a write.
	changes := p.writes || len(p.credentials) > 0
	if changes && !in.DryRun || r.call.Permit(engine.ImpliedRequest{Verb: engine.Write, Path: c.in("data"), Input: p.put}) != nil {
		err = r.imply(impact.Change, c, engine.Write, "data", p.put)
	}
	return p, err
}

// apply returns the variables after a request.
func (r *request) apply(c config, before set, in *conclavev1.ChangeVariablesRequest) (after set, err error) {
	if r.replacesSets {
		after = maps.Clone(before)
		return after, r.include(c, after, in.Include)
	}
	if err := check(in); err != nil {
		return nil, err
	}
	if in.Rollback != 0 {
		return r.read(c, in.Rollback)
	}
	if in.Restore != "" {
		return r.restore(c, before, in.Restore, in.RestoreVersion)
	}
	moved, err := r.rename(c, before, in)
	if err != nil {
		return nil, err
	}
	after = maps.Clone(moved)
	for _, name := range in.Unset {
		if delete(after, name); !before[name].isSet() {
			return nil, cmp.Or[error](r.errIncluded(c, name), fault.New(fault.NotFound, "%s has no variable or shared set %.80q; see '%s'", c, name, c.scope().Command("env list")))
		}
	}
	if err := r.assign(c, moved, after, in); err != nil {
		return nil, err
	}
	if len(in.Include) > 0 {
		if err := r.include(c, after, in.Include); err != nil {
			return nil, err
		}
	}
	if in.From != "" {
		err = r.promote(c, after, in)
	}
	return after, err
}

// checkCollisions looks only at new names, so that an old mistake blocks no other change.
func checkCollisions(after set, added []string) error {
	spellings := map[string][]string{}
	for _, name := range after.names() {
		spellings[strings.ToUpper(name)] = append(spellings[strings.ToUpper(name)], name)
	}
	for _, name := range slices.DeleteFunc(slices.Clone(added), reference.IsSetName) {
		if err := dotenv.CheckNames(spellings[strings.ToUpper(name)]); err != nil {
			return invalid("%s", err)
		}
	}
	return nil
}

// checkBase fails if somebody has changed one of the same variables since a version.
func (r *request) checkBase(c config, names []string, current set, version *uint32) error {
	names, err := r.changedSince(c, names, current, version)
	return cmp.Or(err, conflict(c, names))
}

func conflict(c config, names []string) error {
	if len(names) == 0 {
		return nil
	}
	return fault.New(fault.Conflict, "somebody else has changed %s in %s meanwhile; reload and try again", strings.Join(names, ", "), c)
}

func (r *request) changedSince(c config, names []string, current set, version *uint32) (changed []string, err error) {
	if version == nil || *version == r.versionOf(c) {
		return nil, nil
	}
	var base set
	if *version > 0 {
		if base, err = r.read(c, *version); fault.Is(err, fault.NotFound) {
			return nil, fault.New(fault.Conflict, "the variables have changed, and version %d is no longer available to compare them; reload and try again", *version)
		} else if err != nil {
			return nil, err
		}
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return base[name].equal(current[name]) }), nil
}

func (s *Store) change(_ context.Context, call *engine.Call, in *conclavev1.ChangeVariablesRequest) (*conclavev1.VariableChanges, error) {
	r := s.begin(call)
	p, err := r.plan(in)
	if err != nil {
		return nil, err
	}
	return p.VariableChanges, r.execute(p, in)
}

// execute is store with the names of the variables in the audit record.
func (r *request) execute(p *change, in *conclavev1.ChangeVariablesRequest) error {
	if err := r.store(p, in); err != nil || in.DryRun {
		return err
	}
	r.call.AuditList("variables_added", p.Added)
	r.call.AuditList("variables_changed", p.Changed)
	r.call.AuditList("variables_removed", p.Removed)
	r.call.AuditList("variables_declared_credentials", p.credentials)
	return nil
}

// store makes a planned change. A dry run makes it in a transaction that is discarded.
func (r *request) store(p *change, in *conclavev1.ChangeVariablesRequest) (err error) {
	if in.DryRun {
		r.tx = r.tx.View.Begin(true)
	}
	inner := r.callTo(p.mount, p.name())
	inner.Options.References = granting{r.Store}
	inner.Attribution = engine.Attribution{Proposer: r.proposer, Restored: cmp.Or(in.Rollback, p.GetValueVersion())}
	if p.writes {
		_, err = p.mount.Engine.Credentials.Values.PutReferences(inner, p.put, p.references)
	}
	if err == nil {
		err = p.declare(inner)
	}
	if err == nil {
		err = r.grant(inner, p, in)
	}
	if err == nil && p.writes {
		err = r.carryMarks(p, in)
	}
	if err == nil && p.writes {
		err = cmp.Or(r.findUnfit(p), r.findEffects(p))
	}
	if err == nil && p.writes {
		err = cmp.Or(r.checkEffects(p), r.checkSchedules(p), r.checkRenames(p))
	}
	if err == nil && in.KeepReferences && len(in.Set) > 0 {
		err = r.countCredentials(p)
	}
	if err != nil {
		return err
	}
	if in.Describe {
		p.Notes = slices.Concat(r.notes, inner.Warnings)
		return r.addView(p, in)
	}
	if p.Notes = slices.Concat(r.notes, p.warningNotes(in), inner.Warnings); in.DryRun {
		return nil
	}
	if p.writes {
		p.Version++
	}
	r.call.Facts = append(r.call.Facts, inner.Facts...)
	return nil
}

// countCredentials tells an import how many values it has hidden.
func (r *request) countCredentials(p *change) error {
	k, err := r.kindsOf(p.config)
	hidden := slices.DeleteFunc(slices.Clone(p.Added), func(name string) bool { return !k.hasCredential(name, p.after[name]) })
	if len(hidden) > 0 {
		p.AddedCredentials = new(uint32(len(hidden)))
	}
	return err
}

// warningNotes has the main warnings of a view, for a response without one.
func (p *change) warningNotes(in *conclavev1.ChangeVariablesRequest) (notes []string) {
	for _, v := range in.Set {
		if p.before[v.Name].reference != nil && p.after[v.Name].reference == nil {
			notes = append(notes, v.Name+" "+replacesReference)
		}
	}
	for _, name := range p.leaked {
		notes = append(notes, name+" "+isLeaked)
	}
	for _, name := range slices.Sorted(maps.Keys(p.unfit)) {
		notes = append(notes, name+" "+cannotStart+p.unfit[name].Error())
	}
	return notes
}
