package intent

import (
	"context"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/queue"
)

// target is the key of a queue.
type target struct{ namespace, mount, name string }

// route returns the queue of an intent, and how the intent waits there.
func (s *Store) route(in *state.View, at state.Key, r *peerv1.IntentRecord, awaited bool) (target, queue.Change) {
	var t engine.Target
	if m := s.mounts.ByPrefix(in, mountOf(at.Path)); m != nil && m.Engine.External.Target != nil {
		t = m.Engine.External.Target(in.Begin(false).Below(m.Prefix), fromPeer(r.Intent))
	}
	c := queue.Change{Class: queue.Background, AtOnce: t.AtOnce}
	switch failed := r.Failure != ""; {
	case awaited && failed:
		c.Class = queue.Repeated
	case awaited && r.Ended != "", r.Urgent && !failed:
		c.Class = queue.Urgent
	case awaited:
		c.Class = queue.Awaited
	case r.Rejected:
		c.Class = queue.Declined
	case failed:
		c.Class = queue.Unsettled
	}
	return target{at.Namespace, mountOf(at.Path), t.Name}, c
}

// Cause returns why a change is not made yet: its own last error, or that of a target that is down.
// Only the leader knows the latter. Cause is empty while the change only waits for its turn, or for
// what r.Waiting says.
func (s *Store) Cause(in *state.View, path string, r *peerv1.IntentRecord) string {
	if r.Failure != "" || r.Until == 0 {
		return r.Failure
	}
	t, _ := s.route(in, in.Key(path), r, false)
	if err := s.queues.Down(t); err != nil {
		return reason(err)
	}
	return ""
}

// step is one attempt at a change.
type step struct {
	record *peerv1.IntentRecord
	change func(context.Context, engine.Fence) error
	fence  engine.Fence
	left   time.Duration
	// call collects the warnings of the effect.
	call *engine.Call
	// removed says that the mount was removed, so no route can correct its settings.
	removed bool
}

// errGone says that there is no such intent: another leader has settled it.
var errGone = fault.New(fault.Unknown, "the leader changed, and the change may have been undone; try again")

// settle makes a change for a caller, commits that it is made, and returns the call of its effect.
// Wanted says that the caller waits for what the change creates. Otherwise a creation is undone.
func (s *Store) settle(ctx context.Context, at state.Key, wanted bool) (effect *engine.Call, err error) {
	var r *peerv1.IntentRecord
	var t target
	var c queue.Change
	err = domain.Read(s.host, func(root *state.View) (err error) {
		in, open := root.In(at.Namespace)
		if !open {
			return errClosed
		}
		if r, err = state.Read(in.Begin(false), at.Path, new(peerv1.IntentRecord)); err != nil {
			return err
		}
		if r.Intent == nil {
			return errGone
		}
		t, c = s.route(in, at, r, true)
		return nil
	})
	if err != nil {
		return nil, err
	}
	turn, err := s.awaitTurn(ctx, t, c, r.Failure)
	if err != nil && creates(r) {
		return nil, s.giveUp(ctx, at, err)
	}
	if err != nil {
		return nil, notMade(r, err)
	}
	made, err := s.attempt(ctx, turn, at, wanted)
	if err != nil {
		return nil, err
	}
	if err := s.confirm(ctx, at, made); err != nil {
		return nil, fault.Wrap(err, fault.Unknown, "the change is made but not recorded yet; check its result before you repeat it (%s)", fault.From(err).Msg)
	}
	s.confirmed(at, made)
	return made.call, nil
}

// awaitTurn waits in the queue of a target. If the target or the change has failed, it stops before
// the deadline, so that the caller learns the cause instead of a timeout.
func (s *Store) awaitTurn(ctx context.Context, t target, c queue.Change, failure string) (*queue.Turn, error) {
	if err := s.queues.Down(t); err != nil {
		failure = reason(err)
	}
	deadline, limited := ctx.Deadline()
	if failure == "" || !limited {
		return s.queues.Wait(ctx, t, c)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Until(deadline)/10*9)
	defer cancel()
	turn, err := s.queues.Wait(ctx, t, c)
	if err == context.DeadlineExceeded {
		err = fault.New(fault.Unavailable, "%s", failure)
	}
	return turn, err
}

// attempt uses a turn to make a change, and returns what is to be confirmed.
func (s *Store) attempt(ctx context.Context, turn *queue.Turn, at state.Key, wanted bool) (*step, error) {
	next, err := s.prepare(ctx, at, wanted)
	if err == errUnsaved {
		if err = s.save(ctx, at); err == nil {
			next, err = s.prepare(ctx, at, wanted)
		}
	}
	if err != nil {
		turn.End(queue.Skipped, nil)
		return nil, err
	}
	inject.Point("prepared", next.record.Intent.Kind)
	err = next.run(ctx)
	if next.removed && fault.Is(err, fault.Precondition) {
		err = fault.Wrap(err, fault.Precondition, "the mount was removed, so its settings cannot be changed; fix the cause at the target, "+
			"or remove the credentials there and run `conclave lease revoke --force`. The cause: %s", reason(err))
	}
	outcome := queue.Unknown
	switch {
	case err == nil, engine.IsUnconfirmed(err):
		outcome = queue.Done
	case engine.IsRejected(err), creates(next.record) && fault.Is(err, fault.AlreadyExists):
		outcome = queue.Rejected
	case ctx.Err() != nil:
		outcome = queue.Canceled
	}
	turn.End(outcome, err)
	if engine.IsUnconfirmed(err) {
		s.attempts.WithLabelValues(unconfirmed).Inc()
	} else if label, counted := outcomes[outcome]; counted {
		s.attempts.WithLabelValues(label).Inc()
	}
	if err != nil {
		return nil, s.failed(ctx, at, next, err)
	}
	s.warnings.keep(at, next)
	inject.Point("changed", next.record.Intent.Kind)
	return next, nil
}

func (next *step) run(ctx context.Context) (err error) {
	defer func() { // an engine that panics would otherwise stop one leader after the other
		if p := recover(); p != nil {
			err = fault.Caught(p)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, next.left)
	defer cancel()
	return next.change(ctx, next.fence)
}

// confirmed records the warnings of a change that is made.
func (s *Store) confirmed(at state.Key, made *step) {
	inject.Point("confirmed", made.record.Intent.Kind)
	for _, warning := range made.call.Warnings {
		s.host.Logger().Warn("a change outside of the cluster was made with a warning", "kind", made.record.Intent.Kind, "warning", warning)
		s.note(at, audit.Field{Name: "subject", Value: made.record.Intent.Subject}, audit.Field{Name: "warning", Value: warning})
	}
}

func (s *Store) note(at state.Key, fields ...audit.Field) {
	_ = s.host.NoteIn(at.Namespace, "jobs/intents", fields...) // a failed audit log stops the node
}
