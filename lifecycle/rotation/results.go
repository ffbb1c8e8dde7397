package rotation

import (
	"cmp"
	"strings"
	"time"
	"unicode"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/redact"
)

// unsettledRetries are short, because the service may be locked out meanwhile.
var unsettledRetries = backoff.Pauses{First: 2 * time.Second, Max: time.Minute}

// accept continues after the report of the claimed step.
func (t *secretTx) accept(in *conclavev1.ReportStepRequest) error {
	step := t.offeredStep()
	switch {
	case in.Issued.GetValue() != "" && step == stepCheck && t.mayHaveLostPassword():
		return t.acceptKept(in.Issued)
	case in.Issued.GetValue() != "" && (step != stepSet || IsDatabase(t.settings().Rotator)):
		return fault.New(fault.Invalid, "only the set step of a script can return a value")
	case step == stepCheck:
		return t.acceptCheck(in)
	case step == stepCreate && t.accountObstacle(in) != "":
		return t.postponeForAccount(in, t.accountObstacle(in))
	case in.Failure != "" || in.CurrentRejected && step != stepSet && step != stepTest:
		return t.fail(in)
	}
	err := t.acceptSuccess(in)
	if isRefusal(err) {
		in.Failure, in.Permanent = fault.From(err).Msg, true
		return t.fail(in)
	}
	return err
}

func (t *secretTx) acceptSuccess(in *conclavev1.ReportStepRequest) error {
	switch t.r.Step {
	case stepCreate:
		if t.isLoopback() && t.r.Here == "" {
			t.schedule.Server = t.r.Claim.Host
		}
		if IsDatabase(t.settings().Rotator) && !t.r.Compromised { // after a leak, the step may not test the current value
			if err := t.noteVerified(); err != nil {
				return err
			}
		}
		if !t.replacesLeakInPlace() { // otherwise overlap is still not ready
			if err := t.noteCheck(in, t.r.Claim.Host, ""); err != nil {
				return err
			}
		}
		if err := t.proposeFirst(); err != nil {
			return err
		}
		return t.proceed(onSuccess, true)
	case stepSet:
		issued := in.Issued.GetValue() != ""
		if issued {
			if err := t.proposeCredential(in.Issued); err != nil {
				return err
			}
		}
		return t.proceed(onSuccess, issued)
	case stepTest:
		return t.acceptTest(in.OldRejected)
	case stepUndo:
		if err := t.settleIdle(); err != nil {
			return err
		}
		return t.handle(onSuccess)
	}
	if !in.OldRejected {
		return fault.New(fault.Precondition, "the issuer has not rejected the previous value")
	}
	return t.prove(in)
}

// proceed offers the next step, unless the leader must first save a snapshot with a new value.
func (t *secretTx) proceed(e event, stored bool) error {
	if err := t.handle(e); err != nil || stored && t.intents.CanBackUp(t.tx) {
		return err
	}
	return t.offerStep()
}

// describeFailure makes one line of a worker's text, and adds advice.
func (t *secretTx) describeFailure(in *conclavev1.ReportStepRequest) string {
	words := strings.FieldsFunc(cmp.Or(in.Failure, "the issuer rejects the current value"), func(r rune) bool { return !unicode.IsPrint(r) })
	in.Failure, _ = redact.Truncate(strings.Join(words, " "), 1024)
	text := t.completeSentence(in.Failure)
	if in.CurrentRejected && (t.r.Step == stepCreate || t.r.Step == "") {
		text += "; correct the arguments, or " + t.resetAdvice()
	}
	return text
}

// failureOf begins the failure of a worker's step.
func failureOf(step string) string { return "step " + step + ": " }

func (t *secretTx) fail(in *conclavev1.ReportStepRequest) error {
	problem, host := t.describeFailure(in), t.r.Claim.GetHost()
	text := failureOf(t.requestStep()) + problem
	pending, err := t.stored().Pending(t.call())
	if err = cmp.Or(err, t.noteRejections(in)); err != nil {
		return err
	}
	t.r.Claim, t.r.OfferedAt = nil, 0
	if in.CurrentRejected && pending != nil {
		switch to := next(t.r, t.traits(), onCurrentRejected); to.action {
		case advance:
			t.distrustPending()
			return t.proceed(onCurrentRejected, false)
		case reissue:
			return t.apply(to)
		}
	}
	if t.r.Step == stepCreate && t.traits().overlaps {
		if err := t.noteCheck(in, host, problem); err != nil {
			return err
		}
		if t.r.Compromised && t.rejectsSecondPassword(in) {
			return t.continueInPlace()
		}
	}
	if in.Permanent {
		return t.stumble(fault.New(fault.Precondition, "%s", text))
	}
	return t.stumble(fault.New(fault.Unknown, "%s", text))
}

func (t *secretTx) resetAdvice() string {
	s := t.settings()
	hasPassed := hasPassedCheck(t.schedule)
	if Alternates(s) && hasPassed {
		return "have an administrator reset it with the output of '" + ScheduleCommand(s) + " --sql'"
	}
	command := "conclave kv patch " + advice.Quote(t.Path) + " " + advice.Quote(s.Field) + "=-"
	if s.Rotator == Overlap && !hasPassed {
		return "store the working password with '" + command + "'; if another schedule has replaced it, run '" + ScheduleCommand(s) +
			" --stop', and use the references that 'conclave env list --show --service TEAM/SERVICE --env ENV' prints for its service"
	}
	if s.IdField != "" {
		command += " " + s.IdField + "=ID"
	}
	return "reset it at the issuer, and store it with '" + command + "'"
}

// proposeFirst prefers the pending value of an abandoned rotation, which the issuer may accept, and
// which nothing else would revoke.
func (t *secretTx) proposeFirst() error {
	if t.traits().overlaps {
		return t.proposeOverlapping()
	}
	if left, err := t.credential(t.stored().Pending(t.call())); err == nil && t.proposeCredential(left) == nil {
		t.distrustPending()
		return nil
	}
	value, err := t.newPassword()
	if err != nil {
		return err
	}
	return t.proposeCredential(&conclavev1.IssuedCredential{Value: value})
}

// distrustPending adds a rotation after a leak, because the pending value is older than the leak.
func (t *secretTx) distrustPending() {
	if t.r.Compromised {
		t.r.Again = 1
	}
}

// acceptTest also replaces a value that was written during the rotation, because the issuer may
// accept only the tested one. The other fields of that write stay.
func (t *secretTx) acceptTest(formerDead bool) error {
	tested, err := t.credential(t.stored().Pending(t.call()))
	if err != nil {
		return err
	}
	if t.Version != t.r.Former {
		_ = t.proposeCredential(tested) // otherwise the pending value stays as it is
	}
	t.r.FormerDead = formerDead
	e := onSuccess
	if formerDead {
		e = onFormerRejected
	}
	if err := t.handle(e); err != nil {
		return err
	}
	if formerDead { // only a hint, which full metadata must not turn into a lockout
		_ = t.markFormer(exposure.DeadVersion, map[string]string{})
	}
	if t.isWaiting() {
		return nil
	}
	if t.mayRevert() {
		return t.soon()
	}
	return t.offerStep()
}
