package variables

import (
	"cmp"
	"context"
	"path"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// inspected authorizes a read of the request's environment.
func (r *request) inspected(*conclavev1.Nothing) (config, error) {
	c, err := r.find(r.call.Param("environment"))
	if err != nil {
		return c, err
	}
	all, err := r.read(c, 0)
	if name := r.call.Param("variable"); err == nil && !all[name].isSet() && r.errIncluded(c, name) == nil {
		err = fault.New(fault.NotFound, "%s has no variable %.80q; see '%s'", c, name, c.scope().Command("env list"))
	}
	return c, err
}

func (s *Store) inspect(ctx context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.VariableDetails, error) {
	r, name := s.begin(call), call.Param("variable")
	c, err := r.inspected(in)
	if err != nil {
		return nil, err
	}
	q := r.query()
	all, err := q.Receives(c.app)
	if err != nil {
		return nil, err
	}
	v := all[slices.IndexFunc(all, func(v reference.Variable) bool { return v.Name == name })]
	running, err := r.runningLeaks(q, c)
	if err != nil {
		return nil, err
	}
	unfit, err := q.Unfit(c.place(), []reference.Variable{v})
	if err != nil {
		return nil, err
	}
	d, err := s.assess(&rotation.Ages{Query: q}, v, running, unfit[v.Name])
	if err != nil {
		return nil, err
	}
	d.Users = []*conclavev1.Dependent{{Service: path.Dir(c.app), Environment: path.Base(c.app), Variable: name}}
	x := inspection{exposure{d, q}, v}
	scheduled, err := r.scheduledSource(v)
	if err == nil && scheduled != nil && q.May(policy.Read, scheduled.Mount+"/metadata/"+scheduled.Path) {
		d.Rotation, err = s.rotations.ScheduleStatus(r.callAbout(scheduled.Place))
	}
	if err := cmp.Or(err, x.addSources(ctx), x.addCopies(ctx), x.noteLostMarks()); err != nil {
		return nil, err
	}
	if v.Set != "" {
		c = r.configAt(path.Dir(v.Sources[0].Path), v.Sources[0].Mount)
	}
	if !q.May(policy.Read, c.in("metadata")) {
		x.omit("The history requires read access to " + c.in("metadata") + ".")
		return d, nil
	}
	if d.Leaked == nil {
		for _, program := range access.Sorted(running[name]) {
			d.Omitted = append(d.Omitted, program+" still runs with a leaked value; restart it, unless '"+scopeOf(v).Command("env rollout")+"' shows a stop.")
		}
	}
	history, err := c.mount.Engine.Credentials.Values.VariableHistory(r.callTo(c.mount, c.name()), name)
	if d.History = history.GetVersions(); history.GetIncomplete() != "" {
		x.omit(history.GetIncomplete())
	}
	return d, err
}

// inspection collects the details of one variable.
type inspection struct {
	exposure
	v reference.Variable
}

// matters reports whether a source has what is secret about the variable, unlike a shared host
// name.
func (x inspection) matters(s reference.Source) bool {
	exposed := variables.Exposed(x.v)
	if len(exposed) == 0 {
		exposed = storedSources(x.v)
	}
	return s.Err != nil || slices.ContainsFunc(exposed, func(e reference.Source) bool { return e.Place == s.Place && e.Field == s.Field })
}

func (x inspection) addCopies(ctx context.Context) error {
	var values [][]byte
	for _, s := range variables.Exposed(x.v) {
		values = append(values, s.Credentials...)
	}
	if len(values) == 0 {
		return nil
	}
	all, err := x.q.Copies(ctx, values)
	for _, c := range all {
		if !slices.ContainsFunc(x.v.Sources, func(s reference.Source) bool { return s.Place == c.Place && s.Field == c.Field }) {
			place := describePlace(x.q, c.Place, c.Field)
			place.Path, place.Guessable, x.Copies = c.Item.Path, c.Guessable, append(x.Copies, place)
		}
	}
	return err
}

// addSources adds the users, readers and outdated programs of each source.
func (x inspection) addSources(ctx context.Context) error {
	var outdated []readers.Holder
	var secret []reference.Source
	for _, source := range x.v.Sources {
		if x.matters(source) {
			if err := x.addUsers(source.Place, source.Field); err != nil {
				return err
			}
		}
		if source.Issued() {
			x.omit("The holders of credentials from " + source.String() + " are not listed.")
			continue
		}
		if source.Err != nil && x.q.MayRead(source.Place) == nil {
			x.omit("The readers of " + source.String() + " are not listed, because the reference to it is broken.")
			continue
		}
		s := x.openForReaders(source.Place)
		if s == nil {
			continue
		}
		behind, err := x.q.Outdated(s, source.Field)
		if err != nil {
			return err
		}
		outdated = append(outdated, behind...)
		if x.matters(source) {
			secret = append(secret, x.withExposed(source))
			x.omit("Reads of the last 10 seconds can be missing.")
		}
	}
	x.Outdated = x.rowsOf(outdated)
	return x.addHolders(ctx, secret)
}

// withExposed gives a source the credentials that "env leaked" would mark.
func (x inspection) withExposed(s reference.Source) reference.Source {
	for _, e := range variables.Exposed(x.v) {
		if e.Place == s.Place && e.Field == s.Field {
			return e
		}
	}
	return s
}

// noteLostMarks says if a restore or failover can have lost the mark of the variable's value.
func (x inspection) noteLostMarks() error {
	root, _ := x.q.Tx.View.In("")
	lost, err := readers.LastLoss(root, x.q.Now)
	if made := x.Variable.GetOldest(); made != nil && made.Seconds <= lost {
		x.omit("A leak mark from shortly before the restore or failover at " + span.Date(time.Unix(lost, 0)) + " can be missing; if the value had leaked, mark it again.")
	}
	return err
}
