package agent

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/agent/internal/health"
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/opens"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// rolloutState is a program's part in a rollout, which Run and Serve share. They pass events to
// turn.Step, and take its actions. Only their loop touches it. See
// docs/internals/design/rollouts.md.
type rolloutState struct {
	turn.State
	// report is nil for a program that reports nothing.
	report  *conclavev1.ProgramReport
	notice  *conclavev1.RolloutNotice
	checked bool
	// changes are those of the current attempt, and failure says how they have failed.
	changes changes
	failure string
	// rejected have failed here, and unusable cannot be rendered.
	rejected, unusable changes
	// postponed has credentials that have failed, and are taken only when they are overdue.
	postponed changes
	// overdue fires when a waiting program must take its credentials.
	overdue <-chan time.Time
	// began is when the turn, or the wait of a start, began.
	began time.Time

	baseline health.Baseline
	history  health.History
	// knowsStartup says that the history has had the group's startup time.
	knowsStartup bool
	// round is that of the notice at the last observation.
	round uint64
	// observed delivers what to do after an observation. StopObservation is nil unless one runs.
	observed        chan func()
	stopObservation context.CancelFunc

	opens opens.Watcher
	// unread has the changes in files that the program has not opened.
	unread changes
}

// digestOf returns the group of a program without a name for it. Digits are not part of it, because
// they are what tells the instances of a service apart, as in a port.
func digestOf(command ...string) string {
	text := strings.Map(func(r rune) rune {
		if unicode.IsDigit(r) {
			return -1
		}
		return r
	}, strings.Join(command, "\x00"))
	return fmt.Sprintf("%.6x", sha256.Sum256([]byte(text)))
}

// describe makes a set report its program.
func (set *subscriptions) describe(takes, group string) {
	set.rollout.report = &conclavev1.ProgramReport{Takes: takes, Command: group, Attempt: rand.Uint32N(1 << 30)}
	host, _ := os.Hostname() // as in client.NewInstance
	set.passive, set.group, set.place = takes == turn.Never, group, turn.Place(host, group)
}

// currentReport returns nil unless the program takes part in rollouts.
func (t *rolloutState) currentReport() *conclavev1.ProgramReport {
	if t.notice == nil || t.report == nil {
		return nil
	}
	r := proto.CloneOf(t.report)
	if r.State = t.Phase.Step(); r.State != "" {
		r.Changes = t.changes.messages()
	}
	switch {
	case t.notice.Turns && r.Takes != turn.Never:
		r.Declared, r.Checked, r.Health, r.Round = t.Declared, t.checked && !t.history.IsStandby(), t.Health, t.round
		if t.checked {
			r.StartupSeconds = uint64(math.Ceil(t.history.Startup().Seconds()))
		}
		if t.Health == turn.Unhealthy || t.Health == turn.Down { // it is being observed all the time
			r.Round = t.notice.Round
		}
	case r.Outcome.GetResult() == turn.Undecided:
		r.Outcome.Result = turn.Unhealthy
	case r.Outcome.GetResult() == turn.Ended:
		r.Outcome = nil
	}
	return r
}

// isTesting reports whether the program has a turn, and may have to give up the values that it
// gets.
func (t *rolloutState) isTesting() bool { return t.Phase.IsTurn() }

// hasNewValues reports whether the program is observed because it has just got other values.
func (t *rolloutState) hasNewValues() bool {
	return t.Phase == turn.Testing || t.Phase == turn.Undoing || t.Phase == turn.Applying
}

func (set *subscriptions) takeNotice(reread string, notice *conclavev1.RolloutNotice) {
	t := &set.rollout
	if t.notice.GetRetry() != notice.GetRetry() || !notice.GetTurns() {
		if len(t.rejected) > 0 && t.Phase != turn.Undoing {
			t.report.Outcome = nil
		}
		t.rejected = nil
		if t.notice.GetTurns() { // the values may just need a slower start
			t.history.ForgetStartup()
		}
	}
	for _, g := range notice.GetGroups() {
		if g.Name == set.group && g.StartupSeconds != 0 && !t.knowsStartup {
			t.history.Expect(time.Duration(g.StartupSeconds) * time.Second)
			t.knowsStartup = true
		}
	}
	set.notices[reread], t.notice = notice, notice
}

// attempt records the changes that the program asks for or gets. Others than before are another
// attempt.
func (t *rolloutState) attempt(c changes) {
	if t.report != nil && (t.Phase == turn.Idle || !maps.EqualFunc(t.changes, c, (*report).isSameState)) {
		t.report.Attempt++
	}
	t.changes = c
}

// step passes an event to turn.Step. Detail says what has happened, for the outcome.
func (set *subscriptions) step(e turn.Event, detail string) turn.Action {
	t, before := &set.rollout, set.rollout.State
	var effect turn.Effect
	t.State, effect = turn.Step(before, e)
	keepsObservation := t.Phase == before.Phase || before.Phase <= turn.Accepting && t.Phase <= turn.Preparing
	if !keepsObservation || t.Process != before.Process {
		t.stopObserving()
	}
	beginsTurn, hasExited := !before.Phase.IsTurn() && t.Phase.IsTurn(), before.Process == turn.Alive && t.Process != turn.Alive
	if beginsTurn || hasExited {
		t.began = time.Now()
	}
	switch {
	case effect.Do == turn.Undo:
		set.beginRestore(detail)
	case before.Phase == turn.Undoing && effect.Result != "":
		set.finishRestore(effect.Result, detail)
	case effect.Result != "":
		t.conclude(effect.Result, detail)
	}
	if t.Phase == turn.Idle || t.Phase.IsTurn() {
		t.overdue = nil
	}
	if t.Phase == turn.Idle {
		t.changes = nil
	}
	set.applyHolds()
	return effect.Do
}

// offer asks for a turn, accepts it, or withdraws the request. It is called after each event. Lacks
// says that the changes make a difference to the program.
func (set *subscriptions) offer(c changes, lacks bool, p health.Probe) turn.Action {
	t := &set.rollout
	if !lacks {
		return set.step(turn.Offer{}, "")
	}
	expiring, firstOverdue := c.expiring()
	isOverdue := expiring > 0 && !time.Now().Before(firstOverdue)
	cannotWait := c.replaceDead() || isOverdue && expiring == len(c)
	needsNoTurn := len(c) == 0 || t.Process != turn.Alive && !set.anyTerms(c, func(x turn.Terms) bool { return x.Held })
	if !t.notice.GetTurns() || needsNoTurn || cannotWait {
		return set.step(turn.Offer{Lacks: true, Skips: true}, "")
	}
	if maps.Equal(c, t.postponed) && !isOverdue {
		t.overdue = time.After(time.Until(firstOverdue))
		return turn.Nothing
	}
	before := t.Phase
	t.attempt(c)
	isGranted := t.notice.Granted == t.report.Attempt
	action := set.step(turn.Offer{
		Lacks: true, Granted: isGranted, Skips: isGranted && t.notice.Urgent, Begun: isGranted && t.notice.Begun || isOverdue,
		Looping: t.Process == turn.NotStarted && set.anyTerms(c, func(x turn.Terms) bool { return x.Looping }),
	}, "")
	isWaiting := t.Phase == turn.Asking || t.Phase == turn.Accepting
	if isWaiting && expiring > 0 {
		t.overdue = time.After(time.Until(firstOverdue))
	}
	if isWaiting && before != turn.Asking && before != turn.Accepting {
		t.report.Ports = uint32(len(p.ListeningPorts()))
		set.log("%s changed: waiting for a turn", c)
	}
	return action
}

// offerCorrection continues a turn with newer versions, or after a retry, unless the previous
// values have proven to work. A correction must not wait for a program that fails with both.
func (set *subscriptions) offerCorrection(c changes) turn.Action {
	t := &set.rollout
	if !c.haveVersion() || t.history.IsHealthy() {
		return turn.Nothing
	}
	t.report.Outcome, t.changes = nil, c
	t.report.Attempt++
	return set.step(turn.Offer{Lacks: true, Corrects: true}, "")
}

// expiry fires when turn.Expiry may be due. Credentials that are running out cannot be restored.
func (set *subscriptions) expiry() <-chan time.Time {
	if at := set.expiresAt(); !at.IsZero() {
		return time.After(time.Until(at))
	}
	return nil
}

func (set *subscriptions) hasExpired() bool {
	at := set.expiresAt()
	return !at.IsZero() && !time.Now().Before(at)
}

func (set *subscriptions) expiresAt() time.Time {
	t := &set.rollout
	renewed := t.began
	if last := set.reportedAt.Load(); last != nil && last.After(renewed) {
		renewed = *last
	}
	expiring, _ := t.changes.expiring()
	switch isWaitingStart := t.Process != turn.Alive && !t.GaveUp; {
	case isWaitingStart && set.isDisconnected():
		return t.began
	case isWaitingStart:
		return slices.MinFunc([]time.Time{renewed.Add(turn.ExpiryTime()), t.began.Add(turn.StartTime())}, time.Time.Compare)
	case !t.isTesting(), t.Phase == turn.Undoing && !t.Compares:
		return time.Time{}
	case !t.notice.GetTurns(), expiring > 0, t.changes.replaceDead():
		return time.Time{}
	}
	return renewed.Add(turn.ExpiryTime())
}

const notRenewed = "lost contact with the cluster in its turn"

func (set *subscriptions) isDisconnected() bool {
	return slices.ContainsFunc(set.failing(set.delivered...), func(s *subscription) bool { return isOutage(s.err) })
}

// conclude reports the result of the current attempt.
func (t *rolloutState) conclude(result, detail string) {
	switch {
	case result != turn.Passed:
	case len(t.opens.Unread()) > 0:
		result, detail = turn.Unread, "has not opened a changed file, and may still use its previous values"
	case t.opens.IsBlind():
		detail += "; reading of files not verified"
	}
	// The failure that the program still suffers from matters more than a later success.
	if t.report != nil && (result == turn.Failed || !t.hasRejection()) {
		t.report.Outcome = t.outcome(result, detail)
	}
}

func (t *rolloutState) outcome(result, detail string) *conclavev1.ProgramOutcome {
	return &conclavev1.ProgramOutcome{Result: result, Detail: detail, Attempt: t.report.Attempt, Changes: t.changes.messages()}
}

func (t *rolloutState) hasRejection() bool {
	for s, r := range t.rejected {
		if s.withheld != nil && s.withheld.isSameState(r) {
			return true
		}
	}
	return false
}

// beginRestore rejects the changes of a failed turn. The caller gives the program runningView.
func (set *subscriptions) beginRestore(failure string) {
	t := &set.rollout
	set.log("the program %s with the new values; restoring its previous ones", failure)
	t.history.Disturb()
	t.failure, t.baseline.Down, t.report.Outcome = failure, true, t.outcome(turn.Undecided, failure)
	if t.rejected == nil {
		t.rejected = changes{}
	}
	for s, r := range t.changes {
		if r.deadline.IsZero() {
			t.rejected[s] = r
		}
	}
	if expiring, _ := t.changes.expiring(); expiring == len(t.changes) {
		t.postponed = t.changes
	}
}

// finishRestore reports how the program has done with its previous values. Without a verdict, it
// asks for another turn, if the app still has turns.
func (set *subscriptions) finishRestore(result, detail string) {
	t := &set.rollout
	set.log("the program %s", detail)
	if !t.notice.GetTurns() && t.Phase != turn.Ending {
		result = turn.Failed
	}
	t.report.Outcome = t.outcome(result, t.failure+", and "+detail)
	if len(t.rejected) == 0 && len(t.postponed) == 0 { // a retry has come meanwhile
		t.report.Outcome = nil
	}
	for s := range t.changes {
		if result == turn.Undecided {
			delete(t.rejected, s)
		}
	}
}

// noteUnusable reports the changes that cannot be rendered, because new starts would fail with
// them. The cause can name a field, so only the log has it.
func (set *subscriptions) noteUnusable(c changes) {
	const detail = "cannot use the new values, and keeps its previous ones; its log has the cause"
	t := &set.rollout
	switch {
	case t.report == nil, t.Phase == turn.Undoing, maps.EqualFunc(c, t.unusable, (*report).isSameState):
		return
	case len(c) > 0:
		t.report.Outcome = &conclavev1.ProgramOutcome{Result: turn.Failed, Detail: detail, Attempt: rand.Uint32(), Changes: c.messages()}
	case t.report.Outcome.GetDetail() == detail:
		t.report.Outcome = nil
	}
	t.unusable = c
}

// expiring returns how many changes replace credentials that expire, and when the first is overdue.
func (c changes) expiring() (count int, first time.Time) {
	for _, r := range c {
		if r.deadline.IsZero() {
			continue
		}
		count++
		if first.IsZero() || r.overdue.Before(first) {
			first = r.overdue
		}
	}
	return count, first
}

func (c changes) replaceDead() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(c)), (*report).replacesDead)
}

func (c changes) haveVersion() bool {
	return slices.ContainsFunc(c.messages(), func(x *conclavev1.ProgramChange) bool { return x.Version != 0 })
}

// String names the changed paths.
func (c changes) String() string {
	var names []string
	for _, s := range inOrder(slices.Collect(maps.Keys(c))) {
		names = append(names, nameOf(s.Query))
	}
	return summary(names)
}
