package rotation

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

const (
	claimTime      = 2 * time.Minute
	maxWaitSeconds = 50
	maxWorkers     = 100
)

// workerRoutes are open, because all identities of an app share its policy, and a schedule names
// only one. See docs/internals/design/secrets.md#workers-and-claims.
func (s *Store) workerRoutes() []engine.Route {
	const at = "apps/{owner}/{name}/{environment}/steps/"
	all := []engine.Route{
		engine.Handle(engine.Write, at+"wait", "wait for a rotation step that the caller can claim", s.waitForSteps).AsReadOnly().Affecting(impact.Describe),
		engine.Handle(engine.Write, at+"claim", "claim a rotation step for two minutes", s.claimStep).AffectingFound(impact.Reveal|impact.Change, s.workedOn(impact.Reveal|impact.Change)).
			Disclosing("Returns the current, new and previous values, and the scripts' environment, to the app identity that the secret's schedule names. That identity needs no capability on them."),
		engine.Handle(engine.Write, at+"report", "report the result of a claimed rotation step", s.reportStep).AffectingFound(impact.Change, s.workedOn(impact.Change)),
	}
	for i := range all {
		all[i].Open, all[i].Fresh = true, true
	}
	all[0].Waits = true
	return all
}

// worker is the caller of a route for steps.
type worker struct {
	*Store
	q   *variables.Query
	app string
	// identity is nil unless the caller has authenticated as the app.
	identity *conclavev1.App
}

var errNotWorker = fault.New(fault.Denied, "permission denied: only the app identity that a schedule names can take its steps; see 'conclave env schedule --help'")

func (s *Store) workerOf(call *engine.Call) (w *worker, err error) {
	w = &worker{Store: s, q: s.Variables.For(call), app: call.Param("owner") + "/" + call.Param("name") + "/" + call.Param("environment")}
	if w.q.Caller == nil {
		return nil, errNotWorker
	}
	w.identity, err = app.IdentityOf(w.q.Tx, s.mounts, w.app, w.q.Caller)
	return w, cmp.Or(err, w.q.Tx.View.Passive())
}

// assigned returns a secret whose schedule or rotation names the worker. Other callers do not learn
// whether it exists.
func (w *worker) assigned(path string) (*secretTx, error) {
	x, err := w.find(w.q.Tx, w.q.Now, path)
	if isRefusal(err) || err == nil && (x.schedule == nil || !w.isNamed(x) && !w.isHere(x)) {
		return nil, errNotWorker
	}
	return &secretTx{Store: w.Store, secret: x}, err
}

func (w *worker) isNamed(x *secret) bool {
	s := x.schedule.Settings
	if app.HasPattern(w.identity) { // anyone who can create a namespace has such an identity
		return false
	}
	return w.identity != nil && s.Worker == w.app && s.Identity == w.identity.IdentityId && (!x.schedule.Stopped || x.r.Id != "")
}

func (w *worker) isHere(x *secret) bool {
	return x.r.Here != "" && x.r.Here == w.q.Caller.ID && w.q.MayRead(x.location()) == nil
}

// admit says why the worker can neither get the values of its secret now, nor report on them.
func (w *worker) admit(t *secretTx) error {
	v := t.tx.View
	switch {
	case hold.Of(v) != nil || v.OnHold(t.Mount.Prefix, t.Name):
		return engine.ErrOnHold
	case len(t.schedule.SuspendedBy) > 0 && !w.isHere(t.secret):
		return fault.New(fault.Denied, "%s", t.absence())
	}
	return w.q.Guard.CheckRead(cutoff.Call{View: v, Now: t.now, Caller: w.q.Caller, Subjects: t.readByWorker()})
}

func (t *secretTx) readByWorker() []mount.Subject {
	return []mount.Subject{{View: t.tx.View, Mount: t.Mount, Name: t.Name, Action: impact.Reveal, ByService: true}}
}

func (s *Store) workOn(call *engine.Call, path string) (w *worker, t *secretTx, err error) {
	if w, err = s.workerOf(call); err == nil {
		t, err = w.assigned(path)
	}
	if err == nil {
		err = w.admit(t)
	}
	return w, t, err
}

// workedOn omits the secret of a request that will be denied, so that no caller can have approvers
// asked about it.
func (s *Store) workedOn(action impact.Action) func(*engine.Call, proto.Message) ([]engine.Subject, error) {
	return func(call *engine.Call, in proto.Message) ([]engine.Subject, error) {
		if _, t, err := s.workOn(call, in.(interface{ GetSecret() string }).GetSecret()); err == nil {
			return []engine.Subject{{Action: action, Path: t.Path, ByService: true}}, nil
		}
		return nil, nil
	}
}

// canClaim lets a restarted instance take over its own claim.
func (w *worker) canClaim(t *secretTx, host, instance string) bool {
	machine := t.settings().Arguments["machine"]
	if t.r.Here == "" {
		machine = cmp.Or(machine, t.schedule.Server)
	} else if !w.isHere(t.secret) {
		return false
	}
	c := t.r.Claim
	free := !t.isClaimed() || instance != "" && c.Instance == instance && c.Who.GetId() == w.q.Caller.ID
	return free && t.offeredStep() != "" && (!t.isLoopback() || machine == "" || machine == host)
}

func (t *secretTx) isClaimed() bool {
	c := t.r.Claim
	return c != nil && c.Epoch == t.epoch() && t.now.Unix() < c.Expires-t.tx.Older(t.record())
}

func (s *Store) waitForSteps(ctx context.Context, call *engine.Call, in *conclavev1.WaitForStepsRequest) (*conclavev1.WaitForStepsResponse, error) {
	w, err := s.workerOf(call)
	if err != nil {
		return nil, err
	}
	if w.identity == nil && !in.Here {
		return nil, errNotWorker
	}
	changes := new(state.Dependencies)
	out, err := w.survey(changes.Track(w.q.Tx.View, call.Now), in)
	if err != nil || len(out.Secrets) > 0 || in.WaitSeconds == 0 || w.identity == nil && !out.Named {
		return out, err
	}
	_, err = engine.Ask(ctx, call, "a step", func(ctx context.Context) (bool, error) {
		waiter := s.Feed.NewWaiter()
		defer waiter.Close()
		waiter.Sleep(changes)
		select {
		case <-waiter.Woken():
		case <-time.After(seconds(min(in.WaitSeconds, maxWaitSeconds))):
		case <-ctx.Done():
		}
		return true, nil
	})
	return out, err
}

// survey lists the worker's steps. The tracked view notes the records that can bring another one.
func (w *worker) survey(tracked *state.View, in *conclavev1.WaitForStepsRequest) (*conclavev1.WaitForStepsResponse, error) {
	out, paths := new(conclavev1.WaitForStepsResponse), in.Secrets
	if len(paths) == 0 {
		for record, index := range w.q.Tx.View.Scan(schedulesPrefix, "") {
			if index.Owner != w.app {
				continue
			}
			if item, _ := w.inventory.FindKey(w.q.Tx, w.q.Now, record[len(schedulesPrefix):]); item != nil {
				paths = append(paths, item.Path)
			}
		}
	}
	for _, path := range paths {
		t, err := w.assigned(path)
		if err == errNotWorker {
			tracked.DependOnPrefix(schedulesPrefix)
			continue
		} else if err != nil {
			return nil, err
		}
		tracked.RevisionOf(t.record())
		tracked.RevisionOf(schedulesPrefix + t.Key)
		out.Named = true
		if !t.suits(in.Rotators) || w.admit(t) != nil {
			continue
		}
		out.Unsettled, out.Continues = out.Unsettled || t.isUnsettled(), out.Continues || t.continues()
		if w.canClaim(t, in.Host, "") {
			out.Secrets = append(out.Secrets, t.Path)
		}
	}
	if len(in.Secrets) == 0 {
		tracked.DependOnPrefix(schedulesPrefix)
	}
	return out, nil
}

// suits reports whether a worker with some rotators takes the present step.
func (t *secretTx) suits(rotators []string) bool {
	name, isUnannounced := t.settings().Rotator, t.r.Step == stepCreate && !t.r.Attended
	return slices.Contains(rotators, name) || name == Database && !isUnannounced && slices.Contains(rotators, exposure.AttendedDatabase)
}

func (s *Store) claimStep(ctx context.Context, call *engine.Call, in *conclavev1.ClaimStepRequest) (*conclavev1.RotationStep, error) {
	w, t, err := s.workOn(call, in.Secret)
	if err = cmp.Or(err, engine.CheckLine("host", in.Host, 255), engine.CheckLine("instance", in.Instance, 255)); err != nil {
		return nil, err
	}
	var kept *conclavev1.IssuedCredential
	if in.Kept != "" {
		if kept, err = t.offerCheckOf(in.Kept); kept == nil {
			return new(conclavev1.RotationStep), err
		}
	}
	if !w.canClaim(t, in.Host, in.Instance) {
		return new(conclavev1.RotationStep), nil
	}
	if err := t.prepareClaim(); err != nil {
		return nil, err
	}
	t.auditStep(call, in.Host)
	step, err := t.describeStep()
	if err == nil && IsDatabase(step.Rotator) {
		var obstacle string
		if obstacle, err = t.addDatabase(step); obstacle != "" {
			return new(conclavev1.RotationStep), t.postpone(obstacle)
		}
	}
	if err == nil && t.r.Step == stepCreate {
		err = t.checkOtherMachines(in.Host)
	}
	if err == nil {
		step.Environment, err = w.environment(ctx, call, t)
	}
	if isRefusal(err) {
		return new(conclavev1.RotationStep), t.accept(&conclavev1.ReportStepRequest{Failure: fault.From(err).Msg})
	} else if err != nil {
		return nil, err
	}
	if kept != nil {
		step.Pending = kept
		if err := writeSchedule(t.tx, t.Key, t.schedule); err != nil { // the report needs the offer
			return nil, err
		}
	}
	who := cutoff.AuthorOf(ctx, call)
	step.Claim = state.NewID()
	t.r.Claim = &peerv1.StepClaim{Id: step.Claim, Who: who, Host: in.Host, Instance: in.Instance, Expires: t.now.Add(claimTime).Unix(), Epoch: t.epoch(), Version: t.Version}
	if all := t.schedule.Workers; t.r.Here == "" && !slices.ContainsFunc(all, func(a *peerv1.Author) bool { return a.Id == who.Id }) {
		t.schedule.Workers = append(all[max(0, len(all)+1-maxWorkers):], who)
		err = writeSchedule(t.tx, t.Key, t.schedule)
	}
	return step, cmp.Or(err, s.readers.NoteWorker(ctx, call, t.Key, t.Version, t.otherVersionsIn(step)), t.keep())
}

// otherVersionsIn returns the versions besides the newest whose values a step can have.
func (t *secretTx) otherVersionsIn(step *conclavev1.RotationStep) (v readers.Versions) {
	if step.Former != nil || t.isIssuing() && t.r.Former < t.Version {
		v = readers.Between(1, t.Version, readers.Possible)
	}
	if step.Pending != nil {
		v = v.Union(readers.Between(t.Version+1, t.Version+1, readers.Possible))
	}
	return v
}

// prepareClaim handles what has happened since the step was offered.
func (t *secretTx) prepareClaim() error {
	switch {
	case t.r.Step == stepCreate:
		t.r.Former = t.Version
	case t.r.Step != stepSet:
	case t.r.Cancellation != nil && t.r.Claim != nil: // its worker is lost
		return t.proceed(onFailure, false)
	case !mayHaveIssued(t.r) && t.Version != t.r.Former:
		t.r.Failure = overwritten
		return t.proceed(onOverwrite, false)
	}
	return nil
}

// postpone withholds the offered step.
func (t *secretTx) postpone(obstacle string) error {
	if t.offeredStep() == stepCheck {
		return t.acceptCheck(&conclavev1.ReportStepRequest{Failure: obstacle})
	}
	if mayHaveIssued(t.r) {
		t.r.Attempts++
	}
	t.r.Claim, t.r.OfferedAt = nil, 0
	return t.giveUp(onObstacle, postponed+obstacle)
}

func (s *Store) reportStep(ctx context.Context, call *engine.Call, in *conclavev1.ReportStepRequest) (*conclavev1.Nothing, error) {
	w, t, err := s.workOn(call, in.Secret)
	if err = cmp.Or(err, engine.CheckLine("address", in.Address, 512)); err != nil {
		return nil, err
	}
	for _, line := range slices.Concat(in.RejectedAt, in.NotCovered) {
		if err := engine.CheckLine("a line of the proof", line, 512); err != nil {
			return nil, err
		}
	}
	for _, line := range slices.Concat(in.Inspection.GetUnsupported(), in.Inspection.GetNotes(), in.Inspection.GetUnknownPasswords()) {
		if err := engine.CheckLine("a line of the inspection", line, 512); err != nil {
			return nil, err
		}
	}
	// A worker can log in again during a step, but a rotation "here" accepts no other caller.
	c := t.r.Claim
	if !t.isClaimed() || c.Id == "" || c.Id != in.Claim || t.offeredStep() == "" || t.r.Here != "" && c.Who.GetId() != w.q.Caller.ID {
		return nil, fault.New(fault.Precondition, "the claim has expired or was replaced; wait for the next step")
	}
	t.auditStep(call, c.Host)
	c.Who = cutoff.AuthorOf(ctx, call)
	if err = t.accept(in); in.Failure != "" {
		call.Audit("step_failure", in.Failure)
	}
	if err == nil && t.r.Version > t.Version { // the worker knows the value that was just promoted
		err = s.readers.NoteWorker(ctx, call, t.Key, t.r.Version, nil)
	}
	return new(conclavev1.Nothing), err
}

func (t *secretTx) auditStep(call *engine.Call, host string) {
	call.Audit("secret", t.Path)
	call.Audit("rotation_id", t.r.Id)
	call.Audit("step", t.offeredStep())
	call.Audit("host", host)
}
