package agent

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"syscall"

	"github.com/conclave-secrets/conclave/agent/internal/health"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/child"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// describe decides how the program takes part in rollouts. "conclave adopt" takes the turns of an
// adopted server, so its agent writes the newest versions and reports no program.
func (d *daemon) describe() {
	if d.config.adopted() {
		d.exempt = true
		return
	}
	takes, command := turn.Never, []string{d.config.Directory}
	if isTold := len(d.actions) > 0 || d.config.ProgramRereads; isTold && !d.config.Once {
		takes = turn.Reload
	}
	for _, o := range d.outputs {
		command = append(command, o.Name)
	}
	d.subscriptions.describe(takes, command...)
	if takes != turn.Never {
		ctx, p := d.ctx, d.probe()
		d.workers.Go(func() { p.Learn(ctx, false) })
	}
}

// probe knows of a process only if an action signals one.
func (d *daemon) probe() health.Probe {
	p := health.Probe{Check: checkWith(d.config.HealthCheck, WithoutCredentials(d.config.Environment)), History: &d.turn.history}
	var files []string
	for _, a := range d.actions {
		if a.Signal != nil && !child.Ends(a.Signal) {
			files = append(files, a.PIDFile)
		}
	}
	if files != nil {
		p.Running = func() bool {
			return !slices.ContainsFunc(files, func(file string) bool { return isNotRunning(child.SignalPIDFile(file, syscall.Signal(0))) })
		}
	}
	return p
}

// isNotRunning takes the result of a signal.
func isNotRunning(err error) bool {
	return errors.Is(err, os.ErrProcessDone) || errors.Is(err, fs.ErrNotExist)
}

// admit returns the plan to publish now. That is the previous one while the program waits for its
// turn or is being restored.
func (d *daemon) admit(p *plan) *plan {
	t := &d.turn
	if d.exempt || d.passive || !d.current {
		return p
	}
	c := d.changesIn(p.inOrder...)
	t.abandonRestore(c)
	if len(c) == 0 && t.step() != turn.Restoring {
		t.endRequest()
		return p
	}
	previous := newPlan(d.outputs, d.runningView)
	switch {
	case !previous.complete():
		return p
	case d.preparing, t.step() == turn.Restoring:
		return previous
	case t.isTesting():
		return p
	case maps.Equal(p.files, previous.files):
		t.endRequest()
		return p
	}
	switch d.requestTurn(c, d.probe()) {
	case mustWait:
		return previous
	case inTurn:
		d.preparing = true
		d.beginTurn(c, d.probe(), false, func() {
			d.preparing = false
			t.stopObserving()
		})
		return previous
	}
	return p
}

// published is called after each publication, with the files that the program is told of.
func (d *daemon) published(renderings []*rendering, announced []string, rewritten bool) {
	t, c := &d.turn, d.changesIn(renderings...)
	if rewritten && !d.exempt && !d.passive {
		t.watchFiles(d.config.Directory, d.written, announced, c)
	}
	isChange := len(announced) > 0 && d.accepted > 0 && !d.passive
	isAttempt := t.isTesting() || isChange && t.notice != nil && t.report != nil
	if isAttempt && t.step() != turn.Restoring && !d.preparing {
		t.enter(turn.Updating, c)
	}
	if isChange && turn.IsDisturbed(t.step()) && !d.preparing {
		t.stopObserving()
		if !t.owned {
			t.baseline = health.Baseline{}
		}
	}
	if t.isTesting() {
		d.retained = slices.Concat(d.retained[:d.accepted], renderings)
		return
	}
	d.runWith(renderings...)
	d.accepted = len(renderings)
}

// observeProgram begins the observation when the program has been told of its files.
func (d *daemon) observeProgram() {
	t := &d.turn
	isObserving := t.stopObservation != nil
	if !turn.IsDisturbed(t.step()) || d.preparing || isObserving {
		return
	}
	// The actions of a program that is down fail until something starts it with its files.
	mayBeDown := t.isTesting() && (t.baseline.Failing || t.step() == turn.Restoring)
	if d.writeErr != nil {
		d.judge(health.Verdict{Result: turn.Failed, Detail: "could not get its files"})
	} else if !d.announcing() || mayBeDown && d.hasFailedAction() {
		d.observeHealth(d.probe(), d.judge)
	}
}

func (d *daemon) hasFailedAction() bool {
	return slices.ContainsFunc(d.actions, func(a *action) bool { return a.err != nil })
}

// actionHasFailed fails a turn, unless the program is expected to be down.
func (d *daemon) actionHasFailed() {
	t := &d.turn
	if !t.isTesting() || t.step() == turn.Updating && !t.baseline.Failing {
		d.judge(health.Verdict{Result: turn.Failed, Detail: actionFailed})
	}
}

// judge takes the result of observing the program, or the failure of an action.
func (d *daemon) judge(v health.Verdict) {
	t := &d.turn
	if v.Result == turn.Passed && d.hasFailedAction() {
		v = health.Verdict{Result: turn.Failed, Detail: actionFailed}
	}
	switch {
	case !turn.IsDisturbed(t.step()), d.preparing:
	case t.step() == turn.Restoring:
		d.finishRestore(v)
	case t.owned && v.Result == turn.Failed:
		d.beginRestore(t.blame(v))
		d.writing = backoff.State{}
	default:
		d.runWith(d.delivered...)
		d.accepted = len(d.delivered)
		d.finishAttempt(v)
	}
}

// unusableIn returns the changes that keep the newest plan from being written.
func (d *daemon) unusableIn(newest *plan) changes {
	c := changes{}
	if len(newest.problems) == 0 || !d.current {
		return c
	}
	for _, s := range d.heldBack() {
		if len(newPlan(d.outputs, d.viewWith(changes{s: s.latest})).problems) > 0 {
			c[s] = s.latest
		}
	}
	return c
}
