package rotation

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The steps of a rotation. Each is committed before the next begins, so any leader can continue. A
// request to a service can be repeated, and the service recognizes that by its ID.
//
//	create   the new value is made, and kept as the pending one
//	set      the target gets it; from now on it may take either value
//	test     the target is asked whether it takes it; then it is promoted, in the same transaction
//	grace    the former value stays readable until all its readers confirm the new one, or time is up
//	         then the target revokes it, which is retried until it is accepted or canceled
//	undo     the target did not take the new value: it gets the present one again
const (
	stepCreate = "create"
	stepSet    = "set"
	stepTest   = "test"
	// stepPromote is a step of its own only for engine.Steps.
	stepPromote = "promote"
	stepGrace   = "grace"
	stepUndo    = "undo"
)

const (
	plansPrefix = "core/rotation-plans/"
	// glances is the pause between two looks whether all readers have the new value. What they have
	// read reaches the record within that time.
	glances = time.Minute
)

// retries is the backoff of a step that has failed, and of a secret whose rotation has failed.
var retries = backoff.Pauses{First: 20 * time.Second, Max: time.Hour}

// secretTx is a secret whose rotation continues in one transaction.
type secretTx struct {
	*Store
	*secret
}

func (s *Store) warn(what string, err error) { s.host.Logger().Warn(what, "cause", fault.Detail(err)) }

// open returns the secret, or nil while the cluster or the mount is on hold. It precedes every
// request to a webhook or an issuer, which must not wait for the job to pause.
func (s *Store) open(tx *state.Tx, at place) (*secretTx, error) {
	if hold.Of(tx.View) != nil || tx.View.OnHold(at.mount, "") {
		return nil, nil
	}
	x, err := s.find(tx, s.host.Node().Now(), s.mounts.PathOf(tx.View, at.mount)+"/"+at.name)
	if err != nil {
		return nil, err
	}
	return &secretTx{Store: s, secret: x}, nil
}

// change commits what do changes of a secret and its rotation.
func (s *Store) change(ctx context.Context, at place, do func(*secretTx) error) error {
	_, err := domain.ChangeIn(ctx, s.host, at.namespace, func(tx *state.Tx) error {
		guard.Rotation.Exempt(tx)
		t, err := s.open(tx, at)
		if t == nil {
			return err
		}
		return do(t)
	})
	return err
}

// tell sends an event about the secret to the audit log and to webhooks.
func (t *secretTx) tell(name string, more map[string]any) error {
	data := map[string]any{"path": t.Path, "owner": t.Owner, "environment": t.Environment}
	fields := []audit.Field{{Name: "path", Value: t.Path}}
	for _, key := range slices.Sorted(maps.Keys(more)) {
		data[key] = more[key]
		if text, ok := more[key].(string); ok {
			fields = append(fields, audit.Field{Name: key, Value: text})
		}
	}
	t.tx.Audit(strings.ReplaceAll(name, ".", "/"), fields...)
	return t.host.Raise(t.tx, t.now, name, data)
}

// unplan takes back the next step.
func (t *secretTx) unplan() {
	if t.r.Id != "" && t.r.Next != 0 {
		engine.Unplan(t.tx.Below(plansPrefix), time.Unix(t.r.Next, 0), t.Key)
	}
}

// plan buffers the record with the time of the next step.
func (t *secretTx) plan(next time.Time) error {
	t.unplan()
	t.r.Next = next.Unix()
	engine.Plan(t.tx.Below(plansPrefix), next, t.Key)
	return t.keep()
}

// keep buffers the record, or removes it when it says nothing.
func (t *secretTx) keep() error {
	if proto.Size(t.r) == 0 {
		t.tx.Delete(t.record())
		return nil
	}
	return state.Write(t.tx, t.record(), t.r, 0)
}

// heed gives the warnings that are due, and begins the rotation if the policy says so.
func (t *secretTx) heed() error {
	if t.hasLostWorker() {
		if err := t.restoreWorker(); err != nil {
			return err
		}
	}
	all := t.warnings()
	for _, w := range all {
		more := map[string]any{"time": w.about.UTC().Format(time.RFC3339)}
		if t.Made.IsZero() && w.event == "rotation.overdue" { // not a day in 1970
			more["time"] = t.now.UTC().Format(time.RFC3339)
		}
		if w.event == exceptionEnded {
			more = exceptionData(t.r.Exception)
		} else if t.rule != nil {
			more["policy"] = t.rule.Name
		}
		if err := t.tell(w.event, more); err != nil {
			return err
		}
		t.warned(&w)
	}
	hasReturned := t.retriesWayBack() && !t.hasSecondAccount(t.schedule, t.Version) // as by a rollback
	if hasReturned {
		t.r.Returning = false
	}
	if t.begins() {
		return t.begin(false)
	}
	if len(all) == 0 && !hasReturned {
		return nil
	}
	return t.keep()
}

// warned notes that a warning was given. It takes the place of earlier ones of its kind.
func (t *secretTx) warned(w *warning) {
	t.r.Warned = append(slices.DeleteFunc(t.r.Warned, func(mark string) bool { return strings.HasPrefix(mark, w.event+" ") }), w.mark())
}

// begin starts a rotation by the policy as it is now. A compromised secret gets one for each of its
// accounts.
func (t *secretTx) begin(compromised bool) error {
	if compromised {
		if t.r.Id != "" {
			return t.hurry()
		}
		t.r.Again = t.accounts() - 1
	}
	if t.r.Step == stepGrace {
		if t.r.Schedule != nil {
			return t.errWaiting()
		}
		return fault.New(fault.Precondition, "the last rotation is in progress until the previous value expires, at %s at the latest; --compromised expires it now",
			time.Unix(t.r.Until, 0).UTC().Format("2006-01-02 15:04 UTC"))
	}
	if t.r.Id != "" {
		return fault.New(fault.Precondition, "a rotation of this secret is in progress; see 'conclave rotation why %s'", advice.Quote(t.Path))
	}
	policy := &conclavev1.RotationPolicy{Rotator: t.rotator().Name}
	if t.rule != nil {
		policy, t.r.Binding = proto.CloneOf(t.rule.RotationPolicy), t.rule.binding
		policy.Rotator, t.r.Schedule = t.rotator().Name, nil
		if team := t.rule.team; team != nil {
			t.r.Schedule, compromised = &peerv1.ScheduleRecord{Settings: proto.CloneOf(team.Settings)}, compromised || t.Compromised != nil
		}
	}
	return t.start(policy, compromised)
}

// start gives a record that has no rotation a new one.
func (t *secretTx) start(policy *conclavev1.RotationPolicy, compromised bool) error {
	t.r.Returning = t.r.Returning && !compromised && t.hasSecondAccount(t.r.Schedule, t.Version)
	t.r.Requested = t.r.Requested || t.r.Returning // it is not due, and no window applies
	t.r.Abandoned = t.hasAbandonedValue()
	t.r.Id, t.r.Policy, t.r.Compromised = state.NewID(), policy, compromised
	t.r.Former, t.r.Version, t.r.Until, t.r.Failure, t.r.Canceled = t.former(), 0, 0, "", ""
	t.r.Promoted = false
	t.noteAttendance()
	t.r.Next = 0 // when a new rotation was allowed after a failure
	more := map[string]any{"id": t.r.Id, "policy": policy.Name}
	if t.r.Returning {
		more["returning_to"] = t.returningTo()
	}
	if err := t.tell("rotation.begun", more); err != nil {
		return err
	}
	return t.handle(onBegin)
}

// noteAttendance tells a new request from one that has waited for a worker since before an upgrade.
func (t *secretTx) noteAttendance() {
	t.r.Attended = t.r.Schedule != nil && (t.r.Requested || t.r.Compromised)
}

// handle makes the transition for an event. The record already has the failure, if there is one.
func (t *secretTx) handle(e event) error { return t.apply(next(t.r, t.traits(), e)) }

func (t *secretTx) apply(to transition) error {
	switch to.action {
	case advance:
		t.r.Failure = ""
		return t.enter(to.step)
	case rollBack:
		return t.enter(to.step)
	case retry:
		return t.plan(t.now.Add(t.retryPause()))
	case reissue:
		t.r.Step, t.r.Attempts = to.step, 1
		return t.plan(t.now.Add(unsettledRetries.Max))
	case await:
		return t.keep()
	case promote:
		return t.promote(to.step)
	case restore:
		return t.restore(to.step)
	case revert:
		return t.revert(to.step)
	case complete:
		if t.r.Reverting != "" {
			return t.endReverted()
		}
		return t.retire()
	case discard:
		if err := t.propose(nil); err != nil {
			return err
		}
		if t.r.Cancellation != nil { // the undo was asked for
			t.r.Failure = ""
		}
		t.r.Abandoned = false
		return t.end(t.r.Failure)
	case giveUp:
		if t.traits().overlaps && t.r.Step == stepSet && !mayHaveIssued(t.r) {
			if err := t.withdrawOverlapping(); err != nil {
				return err
			}
		}
		return t.end(t.r.Failure)
	case supersede:
		return t.supersede()
	}
	return fault.New(fault.Precondition, "the rotation is already being canceled, or is revoking the previous value; see 'conclave rotation why %s'", advice.Quote(t.Path))
}

func (t *secretTx) retryPause() time.Duration {
	if t.hasWorker() && t.r.Step != stepCreate && t.r.Step != stepGrace {
		return unsettledRetries.Jittered(int(t.r.Attempts))
	}
	return retries.Jittered(int(t.r.Attempts))
}

// enter plans another step.
func (t *secretTx) enter(step string) error {
	t.r.Step, t.r.Attempts, t.r.Intent = step, 0, ""
	t.r.Claim, t.r.OfferedAt = nil, 0
	t.r.Finishing, t.r.ClearSince, t.r.HeldBy = false, 0, ""
	return t.soon()
}

// soon plans the step for now, with a new request. Plans are taken in the order of their times, so
// a compromised secret gets the earliest one.
func (t *secretTx) soon() error {
	if t.r.OfferedAt != 0 {
		t.r.OfferedAt = t.now.Unix()
	}
	at := t.tx.View.Revision()
	if t.r.Sequence = at.Epoch<<40 + at.Index + 1; t.r.Compromised {
		return t.plan(urgently)
	}
	return t.plan(t.now)
}

var urgently = time.Unix(1, 0)

// hurry lets the rotation that is under way end without grace, and has new ones follow it.
func (t *secretTx) hurry() error {
	t.r.Compromised, t.r.Again, t.r.Returning = true, t.accounts(), false
	t.noteAttendance()
	if t.r.Step == stepGrace {
		t.r.Until = t.now.Unix()
	}
	return t.soon()
}

// end forgets a rotation. Why says that it has failed; then the next one waits, the longer the more
// have failed.
func (t *secretTx) end(why string) error {
	t.unplan()
	before := t.r
	if before.Reverting != "" {
		why = before.Reverting + ", and the previous password was not set again: " + cmp.Or(why, "that was canceled")
	}
	t.r = &peerv1.RotationRecord{Paused: before.Paused, Pause: before.Pause, Exception: before.Exception, Warned: before.Warned, Failure: why}
	t.r.ExceptionRequester, t.r.ExceptionBound = before.ExceptionRequester, before.ExceptionBound
	t.r.Abandoned, t.r.Returning = before.Abandoned, t.needsWayBack(before)
	if before.Abandoned {
		t.r.Former = before.Former
	}
	if before.AcceptedUntil > t.now.Unix() {
		t.r.AcceptedUntil = before.AcceptedUntil
	}
	if before.Cancellation != nil && before.Again == 0 {
		return t.endCanceled(before)
	}
	if before.Again > 0 && why == "" && t.rotator().Name == "" {
		why = "the secret needs another rotation, but " + t.rotator().Obstacle
		t.r.Failure, before.Former = why, t.former()
	}
	if before.Again > 0 && t.rotator().Name != "" && (why == "" || !t.Alternates) { // of a pair, none may be left out
		err := t.begin(true)
		t.r.Again, t.r.Emergency, t.r.Here = before.Again-1, before.Emergency, before.Here
		return cmp.Or(err, t.keep())
	}
	if why != "" {
		t.r.Former, t.r.Failures = before.Former, before.Failures+1
		t.r.Next = t.now.Add(retries.Jittered(int(t.r.Failures))).Unix()
	}
	return t.keep()
}

// supersede replaces a rotation whose finish step has failed with the next one.
func (t *secretTx) supersede() error {
	if err := t.end(""); err != nil || t.r.Id != "" {
		return err
	}
	return t.begin(false)
}

func (t *secretTx) propose(value *conclavev1.Value) error {
	values := t.values()
	if values == nil {
		return nil
	}
	r := engine.Rotation{Compromised: t.r.Compromised, OneField: t.r.Schedule != nil}
	if !r.Compromised { // metadata must not delay a revocation
		r.Unfit = codec.Rejects
	}
	return values.Propose(t.call(), value, r)
}

// take continues after a step of the generate or webhook rotator has succeeded.
func (t *secretTx) take(result response) error {
	if t.r.Step == stepCreate {
		if result.value == nil {
			return t.stumble(fault.New(fault.Precondition, `there is no new value: the service must respond to the create step with {"pending": `+
				"VALUE}, or the secret needs a class whose values can be generated, such as password"))
		}
		if err := t.propose(result.value); err != nil {
			return t.stumble(err)
		}
	}
	t.r.AcceptedUntil = max(t.r.AcceptedUntil, result.acceptedUntil)
	return t.handle(onSuccess)
}

// promote makes the pending value the current one, unless somebody has written another meanwhile.
func (t *secretTx) promote(step string) error {
	if t.Version != t.r.Former && !t.hasWorker() {
		t.r.Failure = overwritten
		return t.handle(onOverwrite)
	}
	t.r.Cancellation = nil // only the new value works
	return t.makeCurrent(step)
}

const overwritten = "another value was written during the rotation"

// makeCurrent stores the pending value as a version, and begins the grace period of the former one.
func (t *secretTx) makeCurrent(step string) error {
	call := t.call()
	if t.hasWorker() {
		call.Caller = exposure.WorkerWriter
	}
	var err error
	if t.r.Version, err = t.values().Promote(call, t.nextExpiry(), t.r.Policy.Rotator == byGenerate); err != nil {
		return err
	}
	promoted, err := t.find(t.tx, t.now, t.Path)
	if err != nil {
		return err
	}
	if err := inventory.JournalLeaks(t.tx, t.now, t.Item, promoted.Item, "rotation"); err != nil {
		return err
	}
	t.r.Abandoned = false
	t.r.Failure, t.r.Until, t.r.Oldest = "", t.now.Unix(), t.oldestUsable()
	if !t.r.Compromised && !t.r.FormerDead {
		t.r.Until = t.now.Add(graceOf(t.r.Policy)).Unix()
		if next := promoted.planned(); next.After(t.now) { // none begins during a grace
			t.r.Until = min(t.r.Until, next.Unix())
		}
	}
	if err := t.tell("rotation.promoted", map[string]any{"id": t.r.Id, "version": strconv.FormatUint(uint64(t.r.Version), 10)}); err != nil {
		return err
	}
	if t.hasWorker() {
		if err := t.noteReplacement(); err != nil {
			return err
		}
	}
	if err := t.enter(step); err != nil || t.r.Compromised || t.traits().overlaps {
		return err
	}
	return t.plan(t.now.Add(min(glances, time.Unix(t.r.Until, 0).Sub(t.now))))
}
