package agent

import (
	"context"
	"time"

	"github.com/conclave-secrets/conclave/agent/internal/health"
	"github.com/conclave-secrets/conclave/internal/turn"
)

const (
	restored    = "runs with its previous values again"
	notRestored = "does not work with its previous values either"
)

// observe runs work in the background, and the function that it returns on the loop. It cancels an
// earlier observation.
func (set *subscriptions) observe(work func(ctx context.Context) (then func())) {
	t := &set.rollout
	t.stopObserving()
	ctx, cancel := context.WithCancel(set.ctx)
	t.stopObservation = cancel
	set.workers.Go(func() {
		then := work(ctx)
		unlessCanceled := func() {
			if ctx.Err() == nil {
				t.stopObserving()
				then()
			}
		}
		select {
		case t.observed <- unlessCanceled:
		case <-ctx.Done():
		}
	})
}

func (t *rolloutState) stopObserving() {
	if t.stopObservation != nil {
		t.stopObservation()
		t.stopObservation = nil
	}
}

// observeBefore looks at the program before it gets new values. If others of its group listen, it
// waits for a port until the given time, because the program may still be starting.
func (set *subscriptions) observeBefore(p health.Probe, startedBy time.Time, then func(turn.Action)) {
	t := &set.rollout
	awaitsPort, samePorts := t.notice.GetListens(), t.notice.GetSamePorts()
	set.observe(func(ctx context.Context) func() {
		if awaitsPort {
			p.AwaitPort(ctx, startedBy)
		}
		baseline, isHealthy := p.Before(ctx)
		return func() {
			t.baseline, t.baseline.SamePorts = baseline, samePorts
			then(set.step(turn.Prepared{Healthy: isHealthy}, ""))
		}
	})
}

// observeAfter calls then on the loop when the program has passed or failed.
func (set *subscriptions) observeAfter(p health.Probe, then func(health.Verdict)) {
	baseline := set.rollout.baseline
	set.observe(func(ctx context.Context) func() {
		v := p.After(ctx, baseline)
		return func() { then(v) }
	})
}

// watchHealth observes a program between changes: after its start, while it is unhealthy, and after
// the last turn of a rollout. It is called before the loop waits.
func (set *subscriptions) watchHealth(probe func() health.Probe, then func(health.Verdict)) {
	t := &set.rollout
	isBetweenChanges := t.Phase <= turn.Preparing && t.Process == turn.Alive && t.stopObservation == nil
	if !isBetweenChanges || t.notice == nil || set.passive {
		return
	}
	p, baseline, wasHealthy := probe(), t.baseline, t.Health == turn.Healthy
	switch {
	case t.Health == turn.Starting:
		set.observeAfter(p, then)
	case !t.notice.Turns, wasHealthy && t.round == t.notice.Round:
	default:
		set.observe(func(ctx context.Context) func() {
			look := p.Recover
			if wasHealthy {
				look = p.Confirm
			}
			v := look(ctx, baseline)
			return func() { then(v) }
		})
	}
}

// takeVerdict passes the end of an observation to turn.Step.
func (set *subscriptions) takeVerdict(v health.Verdict, p health.Probe) turn.Action {
	t := &set.rollout
	t.round = t.notice.GetRound()
	switch unread := t.opens.Unread(); {
	case t.Phase == turn.Undoing && v.Healthy:
		v.Detail = restored
	case t.Phase == turn.Undoing:
		v.Detail = notRestored
	case t.Phase == turn.Testing && !v.Healthy: // beginRestore logs it
	case !v.Healthy:
		set.log("the program %s", v.Detail)
	case t.hasNewValues() && len(unread) > 0:
		set.log("the program has not opened %s since the change", summary(unread))
	}
	hasFailedWithOwnValues := !v.Healthy && t.Phase != turn.Testing && t.Health != turn.Starting
	if hasFailedWithOwnValues && t.history.Startup() == 0 { // its code may be slower than that of its group
		t.history.ForgetStartup()
	}
	if v.Healthy {
		t.baseline = health.Baseline{Ports: p.ListeningPorts()}
	}
	return set.step(turn.Observed{Healthy: v.Healthy}, v.Detail)
}
