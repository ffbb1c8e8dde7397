package rotation

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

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
var ErrNoSchedule = fault.New(fault.NotFound, "there is no schedule for this name; create one with 'conclave env rotate'")

// ScheduleStatus also describes a stopped schedule, whose state has no rotator.
func (s *Store) ScheduleStatus(call *engine.Call) (*conclavev1.ScheduleStatus, error) {
	x, err := s.find(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil || x.schedule == nil {
		return nil, cmp.Or[error](err, ErrNoSchedule)
	}
	out := &conclavev1.ScheduleStatus{Schedule: x.schedule.Settings, RotationId: x.r.Id, Version: x.Version}
	out.State, err = s.describe(x)
	return out, err
}

// SavedSettings returns a copy of the settings that a request keeps unless it has others.
func (s *Store) SavedSettings(call *engine.Call) (*conclavev1.RotationSchedule, error) {
	x, err := s.find(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil || x.schedule == nil || x.schedule.Stopped && x.r.Id == "" {
		return new(conclavev1.RotationSchedule), err
	}
	return proto.CloneOf(x.schedule.Settings), nil
}

// Start says how SaveSchedule rotates.
type Start struct {
	Here, Compromised bool
	// Attended stops a new schedule immediately, so that not even a leak starts another rotation.
	Attended bool
}

// SaveSchedule stores a schedule, and starts a rotation or retries the one in progress.
func (s *Store) SaveSchedule(ctx context.Context, call *engine.Call, settings *conclavev1.RotationSchedule, how Start) (*conclavev1.ScheduleStatus, error) {
	x, err := s.find(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil {
		return nil, err
	}
	t, record := &turn{Store: s, secret: x}, x.schedule
	if record.GetSettings().GetField() != settings.Field { // a proof applies to one field
		record = &peerv1.ScheduleRecord{Identity: x.Identity, Stopped: true, CheckedEpoch: t.epoch()}
	}
	stopped, policies := how.Attended && record.Stopped, t.rules
	if stopped {
		policies = nil
	}
	orders := record.SuspendedBy
	record.Settings, record.Author, record.SuspendedBy, record.Stopped = settings, cutoff.AuthorOf(ctx, call), nil, false
	settings.WrittenBy = record.Author.Name
	t.schedule, t.rule = record, policies.with(t.Item, record)
	if err := t.checkSchedule(); err != nil {
		return nil, err
	}
	if err := t.request(how); err != nil {
		return nil, err
	}
	preview := t.previewSchedule(how)
	if record.Stopped = stopped; len(orders) > 0 && how.Here && settings.Worker != "" {
		record.SuspendedBy, preview = orders, append(preview, "A break-glass order has suspended the workers, until you rotate without --here.")
	} else if len(orders) > 0 {
		preview = append(preview, "This lifts the suspension by a break-glass order. Check the arguments and the workers first.")
	}
	if err := t.storeSchedule(); err != nil {
		return nil, err
	}
	out, err := s.ScheduleStatus(call)
	if err == nil {
		out.Preview, out.Basis = preview, fmt.Sprintf("%.16x", sha256.Sum256(fmt.Append(nil, t.Path, t.Version, preview)))
	}
	return out, err
}

func (t *turn) checkSchedule() error {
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

// request begins a rotation. One that may have reached the issuer continues with the new settings,
// which can fix an address or replace a worker.
func (t *turn) request(how Start) error {
	next, running, caller := t.schedule.Settings, t.r.Schedule.GetSettings(), t.schedule.Author.Id
	if t.r.Here = ""; how.Here {
		t.r.Here = caller
	}
	if t.r.Id == "" || t.r.Step == stepCreate && running != nil {
		t.unplan()
		t.r.Id, t.r.Claim, t.r.Requested, t.schedule.Server = "", nil, true, ""
		return t.begin(how.Compromised || t.r.Compromised)
	}
	if running.GetRotator() != next.Rotator || running.IdField != next.IdField || running.PreviousField != next.PreviousField {
		return fault.New(fault.Precondition, "a rotation with other settings is at the step %s; wait for it, or run '%s --cancel'", t.r.Step, Command(next))
	}
	if t.r.Schedule.Settings = next; t.r.Claim.GetWho().GetId() == caller { // their command was killed
		t.r.Claim = nil
	}
	if t.r.Step != stepUndo { // it keeps the failure that has caused it
		t.r.Failure = ""
	}
	if how.Compromised && (!t.r.Compromised || t.r.Step == stepGrace) {
		return t.hurry()
	}
	return t.soon()
}

// storeSchedule also tells running programs whether to wait for steps.
func (t *turn) storeSchedule() error {
	s, custom := t.schedule.Settings, map[string]string{exposure.Worker: ""}
	if s.Rotator == Database && (!t.schedule.Stopped || t.r.Id != "") {
		custom[exposure.Worker] = s.Worker
	}
	if s.Rotator != Random {
		custom[exposure.IssuedBy] = exposure.Elsewhere
	}
	return cmp.Or(t.values().SetCustom(t.call(), custom), writeSchedule(t.tx, t.Key, t.schedule))
}

// ControlSchedule performs "stop" or the action of a ControlScheduleRequest. It leaves the pauses
// and rotations of operators alone.
func (s *Store) ControlSchedule(ctx context.Context, call *engine.Call, action string) error {
	x, err := s.find(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil || x.schedule == nil {
		return cmp.Or[error](err, ErrNoSchedule)
	}
	t := &turn{Store: s, secret: x}
	switch {
	case (action == "finish" || action == "cancel") && t.r.Schedule == nil:
		return fault.New(fault.Precondition, "no rotation of this schedule is in progress")
	case action == "finish" && t.r.Step != stepGrace:
		return fault.New(fault.Precondition, "the rotation is at the step %s, and not in its grace period; retry it with '%s'", t.r.Step, Command(t.schedule.Settings))
	case action == "finish":
		_, err = s.endGrace(ctx, call, nil)
	case action == "cancel":
		_, err = s.cancel(ctx, call, &conclavev1.RotationCancel{Reason: "canceled by the team"})
	case t.schedule.Stopped:
		return ErrNoSchedule
	case action == "stop":
		err = t.stop(call)
	default:
		if t.schedule.Settings.Paused = action == "pause"; action == "pause" {
			err = t.announce("rotation.paused", map[string]any{"reason": "paused by the team", "by": access.CallerOf(ctx).Name})
		}
		err = cmp.Or(err, t.storeSchedule())
	}
	return err
}

func (t *turn) stop(call *engine.Call) error {
	stop(t.schedule)
	if t.r.Schedule != nil && t.r.Step == stepCreate {
		t.r.Again = 0
		return cmp.Or(t.end(""), t.storeSchedule())
	}
	if t.r.Id != "" {
		call.Warn("The rotation in progress continues, because the issuer may have its value")
	}
	return t.storeSchedule()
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
