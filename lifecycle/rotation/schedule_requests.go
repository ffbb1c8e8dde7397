package rotation

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// lifecycle/variables has the routes for these requests, and authorizes them. The Path of each call
// is that of the secret.

// ErrNoSchedule is the error for a credential that no team has rotated.
var ErrNoSchedule = fault.New(fault.NotFound, "there is no schedule for this name; to create one, see 'conclave env schedule --help'")

func (s *Store) scheduled(call *engine.Call) (*secretTx, error) {
	x, err := s.find(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil || x.schedule == nil {
		return nil, cmp.Or[error](err, ErrNoSchedule)
	}
	return &secretTx{Store: s, secret: x}, nil
}

// ScheduleStatus also describes a stopped schedule, whose state has no rotator.
func (s *Store) ScheduleStatus(call *engine.Call) (*conclavev1.ScheduleStatus, error) {
	t, err := s.scheduled(call)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.ScheduleStatus{Schedule: proto.CloneOf(t.schedule.Settings), RotationId: t.r.Id, Version: t.Version, Check: t.schedule.Check}
	out.Schedule.Paused = t.pause() != nil
	out.State, err = s.describe(t.secret)
	return out, err
}

// SavedSettings returns a copy of the settings that a request keeps unless it has others. Of a
// stopped schedule, only the names of two accounts stay, because the database still has them.
func (s *Store) SavedSettings(call *engine.Call) (saved, stopped *conclavev1.RotationSchedule, err error) {
	x, err := s.find(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil || x.schedule == nil {
		return new(conclavev1.RotationSchedule), nil, err
	}
	if x.schedule.Stopped && x.r.Id == "" {
		return new(conclavev1.RotationSchedule), x.schedule.Settings, nil
	}
	return proto.CloneOf(x.schedule.Settings), nil, nil
}

// Start says how SaveSchedule rotates.
type Start struct {
	Here, Compromised bool
	// Attended stops a new schedule immediately, so that not even a leak starts another rotation.
	Attended bool
	// OnlySave permits the addresses that the variables have now, and asks for a check instead of a
	// rotation.
	OnlySave bool
}

// SaveSchedule stores a schedule, and starts a rotation or retries the one in progress.
func (s *Store) SaveSchedule(ctx context.Context, call *engine.Call, settings *conclavev1.RotationSchedule, how Start) (*conclavev1.ScheduleStatus, error) {
	x, err := s.find(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil {
		return nil, err
	}
	t, before := &secretTx{Store: s, secret: x}, x.schedule.GetSettings()
	record, err := t.recordFor(settings.Field)
	if err != nil {
		return nil, err
	}
	stopped, policies := how.Attended && record.Stopped, t.rules
	if stopped {
		policies = nil
	}
	if record == t.schedule && record.IdleAccount == "" {
		t.noteIdleAccount(before, t.Version) // the new settings can lack its name
	}
	record.PassedCheck = new(hasPassedCheck(record))
	orders := record.SuspendedBy
	record.Settings, record.Author, record.SuspendedBy, record.Stopped = settings, cutoff.AuthorOf(ctx, call), nil, false
	settings.WrittenBy = record.Author.Name
	t.schedule, t.rule = record, policies.with(t.Item, record)
	if err := t.checkSchedule(); err != nil {
		return nil, err
	}
	undecided, err := t.prepareDatabase(how)
	if err != nil {
		return nil, err
	}
	if how.OnlySave {
		err = t.saveOnly()
	} else {
		err = t.request(how)
	}
	if err != nil {
		return nil, err
	}
	preview, err := t.previewSchedule(how, before)
	if err != nil {
		return nil, err
	}
	record.Stopped = stopped
	if len(orders) > 0 && how.Here && settings.Worker != "" {
		record.SuspendedBy, preview = orders, append(preview, "A break-glass order has suspended the workers, until you save the schedule without --here.")
	} else if len(orders) > 0 {
		preview = append(preview, "This lifts the suspension by a break-glass order. Check the arguments and the workers first.")
	}
	if err := t.storeSchedule(); err != nil {
		return nil, err
	}
	if warning := t.idleWarning(); warning != "" {
		preview = append(preview, warning)
	}
	out, err := s.ScheduleStatus(call)
	if err != nil {
		return nil, err
	}
	out.Undecided = undecided
	out.Preview, out.Basis = preview, fmt.Sprintf("%.16x", sha256.Sum256(fmt.Append(nil, t.Path, t.Version, preview)))
	if t.r.Id != "" && t.r.Step != stepCreate { // not in the basis, because a worker can take a step at any time
		out.Preview = append(out.Preview, "A rotation is already in progress, and continues.")
	}
	return out, nil
}

// recordFor returns a new record for another field, because a proof applies to one.
func (t *secretTx) recordFor(field string) (*peerv1.ScheduleRecord, error) {
	switch old := t.schedule.GetSettings(); {
	case old.GetField() == field:
		return t.schedule, nil
	case old != nil && (t.awaitingProof(mayWork) != nil || t.leakAwaitsProof()):
		return nil, fault.New(fault.Precondition, "an earlier value of the field %s may still work; %s", old.Field, t.unprovenAdvice())
	}
	return &peerv1.ScheduleRecord{Identity: t.Identity, Stopped: true, CheckedEpoch: t.epoch()}, nil
}

// prepareDatabase saves the addresses, and gives a schedule with overlap its first idle password.
func (t *secretTx) prepareDatabase(how Start) (undecided []string, err error) {
	s := t.schedule.Settings
	if !IsDatabase(s.Rotator) {
		s.Addresses = nil
		return nil, nil
	}
	if how.OnlySave {
		if undecided, err = t.saveAddresses(s); err != nil {
			return nil, err
		}
	}
	if s.Rotator != Overlap || len(t.schedule.Idle) > 0 {
		return undecided, nil
	}
	password, err := t.newPassword()
	t.schedule.Idle, t.schedule.IdleUnused, t.schedule.IdleVersion = []string{password}, true, t.Version
	return undecided, err
}

// firstRotationDelay gives an admin time to prepare the database if the value is already due.
const firstRotationDelay = time.Hour

// saveOnly asks for a check. A rotation that has not reached the issuer ends, and any other
// continues with the new settings.
func (t *secretTx) saveOnly() error {
	if t.r.Step == stepCreate && t.r.Schedule != nil && !t.r.Compromised {
		if err := t.giveUp(onObstacle, ""); err != nil {
			return err
		}
	}
	t.schedule.Check, t.schedule.ResetIdle, t.schedule.ResetCurrent = nil, false, false
	if t.expectsProof() {
		t.requestCheck(0)
	}
	if t.r.Id != "" {
		return t.continueWithSettings()
	}
	if !strings.HasPrefix(t.r.Failure, postponed) && t.awaitingProof(isReplaced) != nil {
		return nil // the failure says which value is left
	}
	t.r.Failure, t.r.Failures, t.r.Next, t.r.Claim, t.schedule.Server = "", 0, 0, nil, ""
	if t.isDue() && t.rule.schedule == nil {
		t.r.Next = t.now.Add(firstRotationDelay).Unix()
	}
	return t.keep()
}

func (t *secretTx) checkSchedule() error {
	switch {
	case t.rule.team == nil:
		return fault.New(fault.Precondition, "the policy %s rotates %s, and takes precedence over a schedule; ask an operator to rotate it, or to change the policy", t.rule.Name, t.Path)
	case t.obstacle() != "":
		return fault.New(fault.Precondition, "%s cannot be rotated: %s", t.Path, t.obstacle())
	case t.schedule.Settings.Rotator == Random:
		_, err := t.generateRandom(t.schedule.Settings)
		return cmp.Or(t.rule.broken, err)
	}
	return t.rule.broken
}

// request begins a rotation, or retries one that may have reached the issuer.
func (t *secretTx) request(how Start) error {
	caller := t.schedule.Author.Id
	changesNothing := isSameSchedule(t.r.Schedule.GetSettings(), t.schedule.Settings) && !how.Compromised && !how.Here
	if t.isWaiting() && changesNothing {
		return t.errWaiting()
	}
	t.r.Here = ""
	if how.Here {
		t.r.Here = caller
	}
	if t.r.Id == "" || t.r.Step == stepCreate && t.r.Schedule != nil {
		t.unplan()
		t.r.Id, t.r.Claim, t.r.Requested, t.schedule.Server = "", nil, true, ""
		return t.begin(how.Compromised || t.r.Compromised)
	}
	if t.r.Claim.GetWho().GetId() == caller { // their command was killed
		t.dropClaim()
	}
	if err := t.continueWithSettings(); err != nil {
		return err
	}
	if how.Compromised && (!t.r.Compromised || t.r.Step == stepGrace) {
		return t.hurry()
	}
	return nil
}

func isSameSchedule(a, b *conclavev1.RotationSchedule) bool {
	if a == nil {
		return false
	}
	a = proto.CloneOf(a)
	a.WrittenBy, a.Paused = b.WrittenBy, b.Paused
	return proto.Equal(a, b)
}

func (t *secretTx) errWaiting() error {
	s, flags := t.settings(), "--finish"
	if s.Worker == "" && s.Rotator != Random {
		flags += " --here"
	}
	return fault.New(fault.Precondition, "the value was not rotated again, because the last rotation still waits for programs; "+
		"revoke its old value now with '%s %s', and then rotate", Command(s), flags)
}

// continueWithSettings retries the step in progress. The new settings can fix an address or replace
// a worker.
func (t *secretTx) continueWithSettings() error {
	saved, running := t.schedule.Settings, t.r.Schedule.GetSettings()
	if t.replacesLeakInPlace() {
		saved = withoutOverlap(saved)
	}
	isSameRotator := running.GetRotator() == saved.Rotator && running.IdField == saved.IdField && running.PreviousField == saved.PreviousField
	isFresh := t.r.Step == stepCreate && running != nil
	canContinue := isSameRotator && (!Alternates(saved) || hasSameUsers(running, saved))
	if !isFresh && !canContinue {
		return fault.New(fault.Precondition, "a rotation with other settings is at the step %s; wait for it, or run '%s --cancel'", t.r.Step, Command(saved))
	}
	t.r.Schedule = &peerv1.ScheduleRecord{Settings: saved}
	if t.r.Step != stepUndo { // it keeps the failure that has caused it
		t.r.Failure = ""
	}
	return t.soon()
}

func hasSameUsers(a, b *conclavev1.RotationSchedule) bool {
	return a.Arguments["user"] == b.Arguments["user"] && a.Arguments["second_user"] == b.Arguments["second_user"]
}

// idleWarning is empty unless the stored schedule has left an idle password behind.
func (t *secretTx) idleWarning() string {
	if idle := t.awaitingProof(isIdle); idle != nil {
		return "Without overlap, " + IdleAdvice(t.schedule.Settings, idle) + "."
	}
	return ""
}

// hasLostWorker reports whether a write has changed what tells programs to wait for steps.
func (x *secret) hasLostWorker() bool {
	isActive := x.schedule != nil && !x.schedule.Stopped && !x.Deleted
	return isActive && IsDatabase(x.schedule.Settings.Rotator) && x.Worker != x.schedule.Settings.Worker
}

// restoreWorker also asks for a check, whose result programs need to keep a password through a
// restore.
func (t *secretTx) restoreWorker() error {
	if t.schedule.Check.GetProblem() == "" {
		t.schedule.Check = nil
	}
	t.requestCheck(0)
	return t.storeSchedule()
}

// storeSchedule also tells running programs whether to wait for steps.
func (t *secretTx) storeSchedule() error {
	s, custom := t.schedule.Settings, map[string]string{exposure.Worker: ""}
	if IsDatabase(s.Rotator) && (!t.schedule.Stopped || t.r.Id != "") {
		custom[exposure.Worker] = s.Worker
	}
	if s.Rotator != Random {
		custom[exposure.IssuedBy] = exposure.Elsewhere
	}
	return cmp.Or(t.values().SetCustom(t.call(), custom), writeSchedule(t.tx, t.Key, t.schedule))
}

// ControlSchedule performs "stop" or the action of a ControlScheduleRequest. It leaves the
// rotations of operators alone.
func (s *Store) ControlSchedule(ctx context.Context, call *engine.Call, action string) error {
	t, err := s.scheduled(call)
	if err != nil {
		return err
	}
	caller := access.CallerOf(ctx).Name
	switch {
	case (action == "finish" || action == "cancel") && t.r.Schedule == nil:
		return fault.New(fault.Precondition, "no rotation of this schedule is in progress")
	case action == "finish" && t.r.Step != stepGrace:
		return fault.New(fault.Precondition, "the rotation is at the step %s, and not in its grace period; retry it with '%s'", t.r.Step, Command(t.schedule.Settings))
	case action == "finish":
		_, err = s.endGrace(ctx, call, nil)
	case action == "cancel":
		_, err = s.cancel(ctx, call, &conclavev1.RotationCancel{Reason: "canceled by the team"})
	case action == "revoked":
		err = t.stateRevoked(caller)
	case t.schedule.Stopped:
		return ErrNoSchedule
	case action == "stop":
		if err = t.stop(call); err == nil && t.idleWarning() != "" {
			call.Warn("%s", t.idleWarning())
		}
	case action == "resume" && t.rule.team == nil:
		return fault.New(fault.Precondition, "the schedule was not resumed, because the policy %s takes precedence", t.rule.Name)
	case action == "resume":
		err = t.resume(call)
	default:
		t.schedule.Settings.Paused = true
		if t.rule.team != nil {
			err = t.startPause(&conclavev1.RotationPause{Paused: true, Reason: teamPause, PausedBy: caller})
		}
		err = cmp.Or(err, t.storeSchedule())
	}
	return err
}

func (t *secretTx) stop(call *engine.Call) error {
	if t.r.Id == "" && t.awaitingProof(isReplaced) != nil {
		for _, v := range t.liveValues() {
			if isReplaced(v) {
				t.schedule.Owed = max(t.schedule.Owed, v.Version)
			}
		}
		call.Warn("Nothing proves that the issuer rejects the previous value, and the reports still say so")
	}
	if t.schedule.Settings.Paused && t.r.Pause.GetReason() == teamPause {
		t.r.Paused, t.r.Pause = false, nil
	}
	if t.r.Id == "" && t.hasSecondAccount(t.schedule, t.Version) {
		call.Warn("%s", t.secondAccountWarning())
	}
	stop(t.schedule)
	if t.r.Schedule != nil && t.r.Step == stepCreate && !t.r.Returning {
		t.r.Again = 0
		return cmp.Or(t.giveUp(onObstacle, ""), t.storeSchedule())
	}
	if t.r.Id != "" && t.r.Returning {
		call.Warn("The way back to the account %s continues", t.returningTo())
	} else if t.r.Id != "" {
		call.Warn("The rotation in progress continues, because the issuer may have its value")
	}
	return cmp.Or(t.keep(), t.storeSchedule())
}

func stop(r *peerv1.ScheduleRecord) {
	r.Stopped, r.Settings.EverySeconds, r.Settings.At = true, 0, ""
}

// StopSchedules stops those of an app that is removed, and returns their names.
func StopSchedules(tx *state.Tx, app string) (names []string, err error) {
	all, err := Schedules(tx.View)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if r := all[key]; r.Settings.App == app {
			guard.Rotation.Exempt(tx) // no approval may delay the revocation of the app
			tx.Guard(schedulesPrefix + key)
			stop(r)
			names, err = append(names, r.Settings.Name), cmp.Or(err, writeSchedule(tx, key, r))
		}
	}
	return names, err
}
