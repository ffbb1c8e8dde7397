package evidence

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/evidence/framework"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// schedulesPrefix has a record for each framework with a schedule.
const schedulesPrefix = "core/evidence/schedules/"

type schedule = peerv1.EvidenceScheduleRecord

func isScheduled(tx *state.Tx, name string) bool {
	tx.Guard(schedulesPrefix + name)
	return tx.View.RevisionOf(schedulesPrefix+name) != 0
}

func allSchedules(root *state.View) (all []*schedule, err error) {
	for path := range root.Scan(schedulesPrefix, "") {
		r, err := state.Read(root.Begin(false), path, new(schedule))
		if err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	return all, nil
}

func intervalOf(s *conclavev1.EvidenceSchedule) time.Duration {
	return time.Duration(min(s.IntervalSeconds, engine.Century)) * time.Second
}

// writeSchedule makes the first pack due immediately. A changed schedule continues its period.
func (s *Store) writeSchedule(ctx context.Context, call *engine.Call, in *conclavev1.EvidenceSchedule) (*conclavev1.EvidenceScheduleStatus, error) {
	tx, interval := state.Whole(call.Tx), intervalOf(in)
	if _, err := framework.Load(tx, call.Path); err != nil {
		return nil, err
	}
	if interval < day || interval > 366*day {
		return nil, fault.New(fault.Invalid, "the interval must be from 1d to 366d")
	}
	r, err := state.Read(tx, schedulesPrefix+call.Path, new(schedule))
	if err != nil {
		return nil, err
	}
	if r.People, err = s.peopleOf(ctx, call, in.Signers); err != nil {
		return nil, err
	}
	since := cmp.Or(r.Status.GetSince(), timestamppb.New(call.Now.Add(-interval)))
	r.Status = &conclavev1.EvidenceScheduleStatus{
		Framework: call.Path, Schedule: in, Author: call.Caller, Since: since, Next: timestamppb.New(since.AsTime().Add(interval)),
	}
	return r.Status, state.Write(tx, schedulesPrefix+call.Path, r, 0)
}

func deleteSchedule(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	if !isScheduled(tx, call.Path) {
		return nil, fault.New(fault.NotFound, "this framework has no schedule; see 'conclave evidence schedule list'")
	}
	tx.Delete(schedulesPrefix + call.Path)
	return in, nil
}

func listSchedules(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.EvidenceSchedules, error) {
	all, err := allSchedules(state.Whole(call.Tx).View)
	out := new(conclavev1.EvidenceSchedules)
	all, out.NextAfter = engine.Page(all, in.After, in.Limit, func(r *schedule) string { return r.Status.Framework })
	for _, r := range all {
		out.Schedules = append(out.Schedules, r.Status)
	}
	return out, err
}

func (s *Store) buildScheduled(ctx context.Context, due *schedule) (*record, error) {
	var f *framework.Framework
	status := due.Status
	err := domain.Read(s.Host, func(root *state.View) (err error) {
		f, err = framework.Load(root.Begin(false), status.Framework)
		return err
	})
	if err != nil {
		return nil, err
	}
	r := &record{People: due.People, Pack: &conclavev1.EvidencePack{
		Framework: status.Framework, Since: status.Since, Author: status.Author, Signers: status.Schedule.Signers, Scheduled: true,
	}}
	return r, s.build(ctx, clusterItself(), f, r)
}

// createScheduled publishes a pack and advances its schedule in one transaction, so that a new
// leader neither repeats nor skips a period.
func (s *Store) createScheduled(ctx context.Context, due *schedule) error {
	r, failure := s.buildScheduled(ctx, due)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	path := schedulesPrefix + due.Status.Framework
	committed, err := domain.Change(ctx, s.Host, func(tx *state.Tx) error {
		current, err := state.Read(tx, path, new(schedule))
		if err != nil || !proto.Equal(current, due) {
			return err
		}
		status, now := current.Status, s.Host.Node().Now()
		if failure != nil {
			status.Failure, status.Next = fault.From(failure).Msg, timestamppb.New(now.Add(retryPause))
			err = s.Host.Raise(tx, now, "evidence.failed", map[string]any{"framework": status.Framework, "cause": status.Failure})
		} else {
			status.Failure, status.Since, status.Next = "", r.Pack.Created, timestamppb.New(now.Add(intervalOf(status.Schedule)))
			err = s.publish(tx, now, r)
		}
		return cmp.Or(err, state.Write(tx, path, current, 0))
	})
	if !committed || failure != nil {
		return cmp.Or(err, failure)
	}
	return s.Host.Note("jobs/evidence", audit.Field{Name: "pack", Value: r.Pack.Id}, audit.Field{Name: "sha256", Value: r.Pack.Sha256})
}
