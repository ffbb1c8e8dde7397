package agent

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os/exec"
	"time"

	"github.com/conclave-secrets/conclave/agent/internal/health"
	"github.com/conclave-secrets/conclave/agent/internal/render"
	"github.com/conclave-secrets/conclave/internal/child"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// checkTimeout is how long one run of a check may take.
const checkTimeout = 10 * time.Second

// checkWith returns a health check that runs a command without output, or nil.
func checkWith(command, environment []string) func(context.Context) error {
	if len(command) == 0 {
		return nil
	}
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, checkTimeout)
		defer cancel()
		c := exec.Command(command[0], command[1:]...)
		c.Env = environment
		return child.Run(ctx, c)
	}
}

var groupName = lazyregexp.New(`^[A-Za-z0-9][A-Za-z0-9._-]{0,57}$`)

// CheckGroup validates Options.Group.
func CheckGroup(name string) error {
	if name != "" && !groupName.MatchString(name) {
		return fmt.Errorf("invalid group %q: use up to 58 letters, digits and the characters . _ -, and start with a letter or digit", name)
	}
	return nil
}

func (a *agent) describe() {
	takes, group := turn.Restart, digestOf(append([]string{a.Program}, a.Args...)...)
	switch {
	case a.IgnoreChanges:
		takes = turn.Never
	case a.Signal != nil:
		takes = turn.Reload
	}
	if a.Group != "" {
		group = turn.NamedPrefix + a.Group
	}
	a.set.describe(takes, group)
	t := &a.set.rollout
	t.checked = len(a.Check) > 0 || a.Drain != nil && a.Drain.Check != nil
	t.State = turn.State{Named: a.Group != "" && !a.IgnoreChanges, Process: turn.NotStarted, Health: turn.Down}
	t.baseline.AtStart = true
	t.Declared = t.Named || t.checked || a.StateDirectory != ""
}

// probe observes the current process. A check has the program's environment.
func (a *agent) probe() health.Probe {
	t := &a.set.rollout
	p := health.Probe{Check: checkWith(a.Check, a.fullEnvironment(a.current)), History: &t.history, NotesStartup: time.Since(a.deliveredAt) < turn.HoldTime()}
	if t.Process == turn.Alive {
		p.Ports = a.process.Ports
	}
	if a.Drain != nil {
		p.Hold = a.Drain.Return
		if a.Drain.Check != nil {
			p.Check, p.MayStandBy = a.Drain.Check, true
		}
	}
	return p
}

// begin starts the program, unless it first waits for a turn with versions that are held.
func (a *agent) begin() {
	a.current, a.set.rollout.began = a.wanted, time.Now()
	if !a.set.passive && a.set.withholds() {
		a.set.runWith(a.current)
		a.set.using(a.current.uses(true))
	} else {
		a.act(a.set.step(turn.Offer{}, ""))
	}
	a.update()
}

// act takes an action of turn.Step.
func (a *agent) act(action turn.Action) {
	t := &a.set.rollout
	switch action {
	case turn.Start:
		a.isUnchanged, t.baseline, t.report.Outcome = true, health.Baseline{AtStart: true}, nil
		a.awaitReplicas(a.wanted)
		a.start()
		a.update() // a running program can ask for the versions that its start could not take
	case turn.Apply:
		a.scheduleWithJitter(a.set.changesIn(a.wanted))
	case turn.Prepare:
		a.set.observeBefore(a.probe(), a.deliveredAt.Add(turn.StartTime()), a.act)
	case turn.Test:
		a.Log("%s changed: %s in its turn", t.changes, a.action(a.wanted))
		a.isUnchanged = false
		a.handOver()
	case turn.Undo:
		a.handOver()
	case turn.Quit:
		a.hasQuit = true
	}
}

// target is what the program gets at its next start or signal.
func (a *agent) target() *rendering {
	if a.set.rollout.Phase == turn.Undoing {
		if previous := a.render(a.set.runningView); previous.complete() {
			return previous
		}
		return a.set.retained[0]
	}
	return a.wanted
}

// deferCredentials reports whether the wanted values differ from those under test only in
// credentials that can wait until the turn has ended.
func (a *agent) deferCredentials() bool {
	c := a.set.changesIn(a.wanted)
	tested := a.set.rollout.changes
	maps.DeleteFunc(c, func(s *subscription, r *report) bool { return tested[s] != nil && tested[s].isSameState(r) })
	expiring, overdue := c.expiring()
	if expiring == 0 || expiring < len(c) || !time.Now().Before(overdue) {
		return false
	}
	a.set.rollout.overdue = time.After(time.Until(overdue))
	return true
}

// noteChange is called before the program is started again or signaled with a rendering.
func (a *agent) noteChange(r *rendering) {
	t := &a.set.rollout
	if t.Phase == turn.Undoing {
		return
	}
	t.attempt(a.set.changesIn(r))
	a.isUnchanged = false
	if t.Phase != turn.Testing && t.notice != nil {
		a.set.step(turn.Applied{}, "")
	}
}

// delivered is called when the program has been started or signaled with a rendering.
func (a *agent) delivered(r *rendering, bySignal bool) {
	t := &a.set.rollout
	a.current, a.signaled, a.deliveredAt, a.passed = r, bySignal, time.Now(), nil
	if t.isTesting() {
		a.set.retained = []*rendering{a.set.retained[0], r}
	} else {
		a.accept()
	}
	if t.hasNewValues() {
		a.set.observeAfter(a.probe(), a.judge)
	}
}

// accept confirms the current values, and releases the credentials that they have replaced.
func (a *agent) accept() {
	a.set.runWith(a.current)
	a.confirm()
	if a.signaled {
		a.set.expireUnused()
	} else {
		a.set.revokeUnused()
	}
}

// judge takes the result of observing the program.
func (a *agent) judge(v health.Verdict) {
	t := &a.set.rollout
	if a.process.Exited() { // supervise handles it
		return
	}
	if isUnread := a.signaled && len(t.opens.Unread()) > 0; isUnread && v.Healthy && t.Phase == turn.Testing {
		a.Log("%s has not opened %s after the signal: restarting it", a.Program, summary(t.opens.Unread()))
		a.restart()
		return
	}
	if a.wasKilled && v.Healthy {
		v.Detail += "; killed after --grace"
	}
	a.wasKilled = false
	tested, wasTesting := t.changes, t.Phase == turn.Testing || t.Phase == turn.Undoing
	action := a.set.takeVerdict(v, a.probe())
	if wasTesting && t.Phase == turn.Idle {
		a.accept()
	}
	if action == turn.Accept && v.Healthy {
		a.passed = tested
	}
	a.act(action)
	a.update()
}

// takeExit is called when the program has exited unasked, or could not start.
func (a *agent) takeExit(detail string) {
	t := &a.set.rollout
	isRecent := time.Since(a.deliveredAt) < turn.StartTime() && !a.IgnoreChanges
	e := turn.Exit{
		Success: a.code == 0, Serves: len(t.baseline.Ports) > 0 || t.checked && !t.history.IsHealthy(),
		AfterStart: isRecent && a.isUnchanged && t.notice.GetTurns(), AfterChange: isRecent && a.passed != nil,
		Unreleased: a.set.anyTerms(a.passed, func(turn.Terms) bool { return true }),
		Connected:  t.notice.GetTurns() && !a.set.isDisconnected(),
	}
	if mayRunAgain := t.Named && !e.Success; mayRunAgain && e.Unreleased && e.Connected {
		e.Connected = a.returnToReleased()
	}
	switch {
	case t.Phase == turn.Undoing:
		detail = notRestored
	case t.hasNewValues():
	case t.Phase == turn.Preparing && e.Success:
		detail += " before its turn began; a program that finishes needs --on-change ignore"
	case a.passed != nil:
		t.changes, detail = a.passed, detail+" soon after the change"
	case e.AfterStart:
		t.changes, detail = changes{}, detail+" soon after its start"
		for q, input := range a.current.inputs {
			t.changes[a.set.all[q]] = input
		}
	}
	a.act(a.set.step(e, detail))
}

// returnToReleased makes the released versions those that the program is known to work with. It
// reads them from the cluster, because a rotation may have revoked them during a partition.
func (a *agent) returnToReleased() (ok bool) {
	ctx, cancel := context.WithTimeout(a.set.ctx, signOffLimit)
	defer cancel()
	released := changes{}
	for s, r := range a.passed {
		if terms, version := a.set.termsOf(a.set.notices[s.Reread], r); terms.Held {
			if released[s], _ = a.set.readVersion(ctx, r, version); released[s] == nil {
				return false
			}
		}
	}
	previous := a.render(func(q render.Query) *report { return cmp.Or(released[a.set.all[q]], a.set.runningView(q)) })
	if previous.complete() {
		a.current = previous
		a.accept()
	}
	return previous.complete()
}
