package variables

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	custom "github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// scheduleRoutes are below the app, where the role of a team's admins already applies.
func (s *Store) scheduleRoutes() []engine.Route {
	const at = "apps/{owner}/{name}/{environment}/rotations/{variable}"
	return []engine.Route{
		engine.Handle(engine.Write, at, "rotate a variable or adopted secret, as its schedule says", s.writeSchedule).
			AffectingFound(impact.Reveal|impact.Change|impact.Send, subjectsOf(s, (*request).planRotation)).
			Disclosing("Gives the values of a secret to a worker of the same team and environment. Requires reading and writing the secret without approval."),
		engine.Handle(engine.Write, at+"/schedule", "save and check the schedule of a variable, without rotating it", s.saveSchedule).
			AffectingFound(impact.Reveal|impact.Change|impact.Send, subjectsOf(s, (*request).planSaving)).
			Disclosing("Gives the values of a secret to a worker of the same team and environment. Requires reading and writing the secret without approval."),
		engine.Handle(engine.Read, at+"/schedule", "read the settings of a variable's schedule as they were saved", readSaved).Affecting(impact.Describe),
		engine.Handle(engine.Delete, at+"/schedule", "stop the schedule of a variable", s.stopSchedule).StandingFor(at).
			AffectingFound(impact.Change, subjectsOf(s, controlled[*conclavev1.Nothing])),
		engine.Handle(engine.Read, path.Dir(at), "list the schedules of an app as they were saved", listSaved).Affecting(impact.Describe),
		engine.Handle(engine.Write, at+"/setup", "get the SQL that prepares a database for a schedule", s.setUpDatabase).
			AffectingFound(impact.Reveal|impact.Change, subjectsOf(s, revealed)).
			Disclosing("Returns SCRAM verifiers of a schedule's PostgreSQL passwords. Requires reading and writing the secret without approval."),
		engine.Handle(engine.Read, at, "read the schedule, next rotation and last proof of a variable", s.readSchedule).Affecting(impact.Describe),
		engine.Handle(engine.Delete, at, "stop the schedule of a variable", s.stopSchedule).
			AffectingFound(impact.Change, subjectsOf(s, controlled[*conclavev1.Nothing])),
		engine.Handle(engine.Write, at+"/control", "pause or resume a schedule, finish or cancel its rotation, or state a revocation", s.controlSchedule).
			AffectingFound(impact.Change, subjectsOf(s, controlled[*conclavev1.ControlScheduleRequest])),
	}
}

// credential is the field that a name in a route stands for.
type credential struct {
	reference.Source
	home config
	// variable has only a name and one source if the name is that of a secret.
	variable reference.Variable
	adopted  bool
	// account is the JSON that adoption has stored.
	account string
	// all are the variables of the environment.
	all []reference.Variable
}

// scheduleAt returns nil for a secret without a schedule. It authorizes nothing.
func (r *request) scheduleAt(p reference.Place) (*peerv1.ScheduleRecord, error) {
	if p.Static {
		return nil, nil
	}
	item, err := r.Inventory.Find(r.tx, r.call.Now, p.String())
	if item == nil || err != nil {
		return nil, err
	}
	return inventory.ScheduleOf(r.tx, item)
}

// scheduledSource returns the readable source that a schedule changes, or nil. It prefers the
// credential to its ID.
func (r *request) scheduledSource(v reference.Variable) (found *reference.Source, err error) {
	for _, s := range v.Sources {
		record, err := r.scheduleAt(s.Place)
		if err != nil {
			return nil, err
		}
		if rotation.Changes(record, s.Field) && (found == nil || s.Field == record.Settings.Field) && r.query().MayRead(s.Place) == nil {
			found = &s
		}
	}
	return found, nil
}

// locate prefers a variable to a secret in the app's directory.
func (r *request) locate() (x credential, err error) {
	if x.home, err = r.find(r.call.Param("environment")); err != nil {
		return x, err
	}
	all, unreadable := r.query().Receives(x.home.app)
	name := r.call.Param("variable")
	i := slices.IndexFunc(all, func(v reference.Variable) bool { return v.Name == name })
	if i < 0 {
		if err := r.locateSecret(&x, name); !fault.Is(err, fault.NotFound) {
			return x, err
		}
		kinds := "variable or adopted secret"
		if r.caller.HasOnlyTeamRoles(r.tx.View) {
			kinds = "variable"
		}
		return x, cmp.Or[error](unreadable, fault.New(fault.NotFound, "%s has no %s %.80q; see '%s'", x.home, kinds, name, x.home.scope().Command("env list")))
	}
	x.variable, x.all = all[i], all
	if x.variable.Set != "" {
		return x, r.errIncluded(x.home, name)
	}
	if x.variable.UsesSet {
		return x, invalid("%s is assembled from a variable of a shared set; rotate its credential in the set, or store that in a variable of its own", name)
	}
	sources := variables.Exposed(x.variable)
	switch scheduled, err := r.scheduledSource(x.variable); {
	case err != nil:
		return x, err
	case scheduled != nil:
		sources = []reference.Source{*scheduled}
	case x.variable.Issued():
		return x, invalid("%s comes from a role, and expires automatically; it needs no rotation", name)
	case x.variable.Err != nil:
		return x, fault.New(fault.Precondition, "%s", x.variable.Err)
	case len(sources) == 0:
		sources = storedSources(x.variable)
	}
	if len(sources) != 1 || sources[0].Value == "" && sources[0].Err == nil {
		return x, invalid("%s is empty, or is assembled from text and other values; store its credential in a variable of its own, and rotate that", name)
	}
	if x.Source = sources[0]; x.Static {
		return x, invalid("%s refers to %s, which its secrets engine rotates; see 'conclave rotation now --help'", name, x.Place)
	}
	return x, nil
}

func (r *request) locateSecret(x *credential, name string) error {
	x.Place = reference.Place{Mount: x.home.mountPath, Path: x.home.app + "/" + name}
	s, err := r.query().Open(x.Place, 0)
	if err != nil {
		return err
	}
	record, err := r.scheduleAt(x.Place)
	if x.Field = cmp.Or(s.Custom[custom.Field], record.GetSettings().GetField()); x.Field == "" {
		return cmp.Or[error](err, rotation.ErrNoSchedule)
	}
	x.Value, x.Credentials, x.adopted, x.account = s.Fields[x.Field], s.Credentials[x.Field], s.Custom[custom.Field] != "", s.Custom[custom.Account]
	x.variable = reference.Variable{Name: name, Sources: []reference.Source{x.Source}}
	return err
}

// callAbout returns the call for a request of the rotation store.
func (r *request) callAbout(p reference.Place) *engine.Call {
	return &engine.Call{Path: p.String(), Now: r.call.Now, Remote: r.call.Remote, Tx: r.tx.Below("")}
}

// permitRotation accepts no approval, which would cover one request and not all later rotations.
func (r *request) permitRotation(p reference.Place, action impact.Action, dry bool) error {
	m, _ := r.Mounts.Of(r.tx.View, p.String())
	if len(guard.Requirements(r.tx.View, []mount.Subject{{View: r.tx.View, Mount: m, Name: p.Path, Action: action}})) > 0 {
		return fault.New(fault.Denied, "%s requires approval, so only an operator's policy can rotate it", p)
	}
	capability := policy.Update
	if r.tx.View.RevisionOf(m.Prefix+p.Path) == 0 {
		capability = policy.Create
	}
	if r.query().MayRead(p) != nil || !r.may(capability, p.APIPath()) {
		return fault.New(fault.Denied, "permission denied: a rotation requires read and %s on %s", capability, p.APIPath())
	}
	if !dry {
		r.subjects = append(r.subjects, engine.Subject{Action: action, Path: p.String()})
	}
	return nil
}

func (s *Store) readSchedule(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.ScheduleStatus, error) {
	r := s.begin(call)
	x, err := r.locate()
	if err != nil {
		return nil, err
	}
	return s.rotations.ScheduleStatus(r.callAbout(x.Place))
}

func controlled[In any](r *request, _ In) (*engine.Call, error) {
	x, err := r.locate()
	if err != nil {
		return nil, err
	}
	return r.callAbout(x.Place), r.permitRotation(x.Place, impact.Change, false)
}

func (s *Store) control(ctx context.Context, call *engine.Call, action string) (*conclavev1.Nothing, error) {
	inner, err := controlled(s.begin(call), action)
	if err == nil {
		err = s.rotations.ControlSchedule(ctx, inner, action)
		call.Warnings = append(call.Warnings, inner.Warnings...)
		call.DescribeChange("%s", controlTexts[action])
		call.Narrate("%s for %s", controlTexts[action], variableOf(call))
	}
	return new(conclavev1.Nothing), err
}

// variableOf names the variable of a route in a team's activity.
func variableOf(call *engine.Call) string {
	return fmt.Sprintf("%s in %s/%s (%s)", call.Param("variable"), call.Param("owner"), call.Param("name"), call.Param("environment"))
}

var controlTexts = map[string]string{
	"stop": "stopped the rotation schedule", "pause": "paused the rotation schedule", "resume": "resumed the rotation schedule", "cancel": "canceled a rotation",
	"finish": "ended the grace period of a rotation", "revoked": "stated, without a proof, that the earlier values are revoked",
}

func (s *Store) stopSchedule(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	return s.control(ctx, call, "stop")
}

func (s *Store) controlSchedule(ctx context.Context, call *engine.Call, in *conclavev1.ControlScheduleRequest) (*conclavev1.Nothing, error) {
	if !slices.Contains([]string{"pause", "resume", "finish", "cancel", "revoked"}, in.Action) {
		return nil, invalid("action must be pause, resume, finish, cancel or revoked")
	}
	return s.control(ctx, call, in.Action)
}

func revealed(r *request, _ *conclavev1.Nothing) (*engine.Call, error) {
	x, err := r.locate()
	if err != nil {
		return nil, err
	}
	return r.callAbout(x.Place), r.permitRotation(x.Place, impact.Reveal|impact.Change, false)
}

func (s *Store) setUpDatabase(ctx context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.ScheduleSetup, error) {
	inner, err := revealed(s.begin(call), in)
	if err != nil {
		return nil, err
	}
	call.Audit("secret", inner.Path)
	sql, err := s.rotations.SetupSQL(ctx, inner)
	call.Warnings = append(call.Warnings, inner.Warnings...)
	return &conclavev1.ScheduleSetup{Sql: sql}, err
}

func (s *Store) writeSchedule(ctx context.Context, call *engine.Call, in *conclavev1.WriteScheduleRequest) (*conclavev1.ScheduleStatus, error) {
	return s.storeSchedule(ctx, call, in, (*request).planRotation)
}

func (s *Store) saveSchedule(ctx context.Context, call *engine.Call, in *conclavev1.WriteScheduleRequest) (*conclavev1.ScheduleStatus, error) {
	return s.storeSchedule(ctx, call, in, (*request).planSaving)
}

type schedulePlanner func(*request, *conclavev1.WriteScheduleRequest) (*schedulePlan, error)

func (s *Store) storeSchedule(ctx context.Context, call *engine.Call, in *conclavev1.WriteScheduleRequest, plan schedulePlanner) (*conclavev1.ScheduleStatus, error) {
	r := s.begin(call)
	if in.DryRun {
		r.tx = r.tx.View.Begin(true)
	}
	p, err := plan(r, in)
	if err != nil {
		return nil, err
	}
	leaked, err := r.query().Leaked(reference.Variable{Sources: []reference.Source{p.Source}, Value: p.Value})
	marks, failure := r.query().MarkedAt(p.Place)
	if err = cmp.Or(err, failure, r.extract(ctx, p)); err != nil {
		return nil, err
	}
	for _, other := range p.others {
		if err := r.extract(ctx, other); err != nil {
			return nil, err
		}
	}
	how := rotation.Start{Here: in.Here, Compromised: in.Compromised || leaked != nil, Attended: p.attended, OnlySave: p.onlySave}
	if how.Compromised && (!p.onlySave || p.Place != p.target) { // the mark moves with the value
		item, err := r.query().ItemAt(p.target)
		if err != nil {
			return nil, err
		}
		whole := []byte(strings.TrimSpace(p.secret)) // not its lines, which keys in one format share
		embedded, _ := reference.Embedded(whole)
		leak := inventory.Leak{Values: append(embedded, whole), Incident: leaked.GetIncident(), By: cmp.Or(leaked.GetBy(), r.caller.Name)}
		pieces := variables.Pieces(p.Value, p.Credentials)
		leak.Undoable = !in.Compromised && leak.Incident == "" && hasUndoable(marks, pieces) && !slices.ContainsFunc(pieces, marks.IsPermanent)
		if err := r.Inventory.MarkValues(r.tx, call.Now, item, leak); err != nil {
			return nil, err
		}
	}
	out, err := s.rotations.SaveSchedule(ctx, r.callAbout(p.target), p.settings, how)
	if err != nil {
		return nil, err
	}
	if in.Basis != "" && in.Basis != out.Basis {
		return nil, fault.New(fault.Conflict, "the variable or its rotation has changed since the preview; try again")
	}
	if err := p.checkUnrelated(in.Unrelated); err != nil {
		return nil, err
	}
	if len(out.Undecided) > 0 && !in.DryRun {
		return nil, fault.New(fault.Precondition, "%s", rotation.UndecidedText(p.settings, out.Undecided))
	}
	call.Audit("secret", p.target.String())
	call.Audit("rotator", p.settings.Rotator)
	call.Audit("worker", p.settings.Worker)
	if p.onlySave {
		call.AuditList("unrelated", p.settings.Unrelated)
		call.AuditList("addresses", rotation.DescribeAddresses(p.settings))
	}
	switch {
	case in.DryRun:
		out.CopiesInUse, err = r.noteOtherUses(ctx, p)
	case p.onlySave:
		call.Narrate("saved the schedule of %s", variableOf(call))
	case in.Compromised:
		call.Narrate("marked %s as leaked, and started its rotation", variableOf(call))
		if !p.adopted {
			r.repeatMark(p.home.app, call.Param("variable"))
		}
	default:
		call.Narrate("started a rotation of %s", variableOf(call))
	}
	out.Preview = append(out.Preview, r.notes...)
	return out, err
}

// noteOtherUses compares only what the caller can read, or a preview would confirm guesses.
func (r *request) noteOtherUses(ctx context.Context, p *schedulePlan) (copiesInUse []string, err error) {
	q := r.query()
	copies, err := q.Copies(ctx, [][]byte{[]byte(p.secret)})
	if err != nil {
		r.notes = append(r.notes, "Some secrets could not be searched for copies of the value.")
	}
	for _, c := range copies {
		isMoved := func(x *schedulePlan) bool { return c.Place == x.home.place() && x.moved[c.Field] != nil }
		if c.Place == p.target || slices.ContainsFunc(append(p.others, p), isMoved) || rotation.IsUnrelatedCopy(p.settings, c) {
			continue
		}
		name, advice := c.Item.Path+"#"+c.Field, "give it its own credential"
		if reference.ScopeOf(c.Path) == reference.ScopeOf(p.target.Path) {
			advice = "make it a reference to " + p.targetsText() + " (see --ref in 'conclave env set --help')"
		}
		r.notes = append(r.notes, name+" has the same value and would keep it, which postpones scheduled rotations. If it is the same credential, "+advice+".")
		if inUse, err := r.isInUse(c); err != nil {
			return nil, err
		} else if inUse {
			copiesInUse = append(copiesInUse, name)
		}
	}
	users, hidden, err := q.Dependents(p.target, p.settings.Field)
	if len(users)+hidden > 1 {
		r.notes = append(r.notes, "The value is used by "+reference.Services(users, hidden)+".")
	}
	return copiesInUse, err
}

// isInUse is false for a setting, such as the name of a database that equals its password.
func (r *request) isInUse(c variables.Copy) (bool, error) {
	if s, err := r.query().Open(c.Place, 0); err == nil && len(s.Credentials[c.Field]) == 0 {
		return false, nil
	}
	known, err := r.Readers.Of(r.tx.View, c.Item.Key)
	return slices.ContainsFunc(known.Current, func(x readers.Reader) bool { return x.Instance != "" && x.Consumes() }), err
}
