package rotation

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"time"
	"unicode"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/codec"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/exposure/logins"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/redact"
)

// unsettledRetries are short, because the service may be locked out meanwhile.
var unsettledRetries = backoff.Pauses{First: 2 * time.Second, Max: time.Minute}

const recheckAfter = 10 * time.Minute

// accept continues after the report of the claimed step.
func (t *turn) accept(in *conclavev1.ReportStepRequest) (err error) {
	step := t.offeredStep()
	switch {
	case in.Issued.GetValue() != "" && (step != stepSet || t.settings().Rotator == Database):
		return fault.New(fault.Invalid, "only the set step of a script can return a value")
	case in.Failure != "" || in.CurrentRejected && step != stepSet && step != stepTest:
		return t.fail(in)
	case step == stepCheck:
		t.r.Claim = nil
		return cmp.Or(t.checked(), t.keep())
	case step == stepUndo:
		return t.take(response{})
	case step == stepCreate:
		if t.isLoopback() && t.r.Here == "" {
			t.schedule.Server = t.r.Claim.Host
		}
		if err = cmp.Or(t.checked(), t.proposeFirst()); err == nil {
			return t.proceedTo(stepSet, true)
		}
	case step == stepSet:
		issued := in.Issued.GetValue() != ""
		if issued {
			err = t.proposeCredential(in.Issued)
		}
		if err == nil {
			return t.proceedTo(stepTest, issued)
		}
	case step == stepTest:
		err = t.promoteTested(in.OldRejected)
	case !in.OldRejected:
		err = fault.New(fault.Precondition, "the issuer has not rejected the previous value")
	default:
		return t.prove(in)
	}
	if isRefusal(err) {
		in.Failure, in.Permanent = fault.From(err).Msg, true
		return t.fail(in)
	}
	return err
}

// proceedTo offers the next step, unless the leader must first save a snapshot with a new value.
func (t *turn) proceedTo(step string, stored bool) error {
	t.r.Failure = ""
	if err := t.enter(step); err != nil || stored && t.intents.CanBackUp(t.tx) {
		return err
	}
	return t.offerStep()
}

func (t *turn) checked() error {
	t.schedule.CheckedEpoch = t.epoch()
	return writeSchedule(t.tx, t.Key, t.schedule)
}

func (t *turn) fail(in *conclavev1.ReportStepRequest) error {
	words := strings.FieldsFunc(cmp.Or(in.Failure, "the issuer rejects the current value"), func(r rune) bool { return !unicode.IsPrint(r) })
	in.Failure, _ = redact.Truncate(strings.Join(words, " "), 1024)
	step, kind := t.offeredStep(), fault.Unknown
	text := "step " + step + ": " + in.Failure
	if in.CurrentRejected && step == stepCreate {
		text += "; correct the arguments, or " + t.resetAdvice()
	}
	pending, err := t.stored().Pending(t.call())
	switch t.r.Claim, t.r.OfferedAt = nil, 0; {
	case err != nil:
		return err
	case step == stepCheck && !in.CurrentRejected: // a claim without an ID delays the next attempt
		t.r.Claim = &peerv1.StepClaim{Expires: t.now.Add(recheckAfter).Unix(), Epoch: t.epoch()}
		return t.keep()
	case step == stepCheck:
		if t.r.Id == "" {
			t.r.Former = t.former()
		}
		t.r.Failure = "the issuer rejects the current value, which a restore or failover may have brought back; " + t.resetAdvice()
		return cmp.Or(t.checked(), t.announceFailure(step), t.keep())
	case in.CurrentRejected && pending != nil && step == stepCreate: // a canceled rotation may have reached the issuer
		t.distrustPending()
		return t.proceedTo(stepTest, false)
	case in.CurrentRejected && pending != nil && step == stepUndo: // only going forward can end the lockout
		t.r.Step, t.r.Attempts = stepSet, 1
		return t.plan(t.now.Add(unsettledRetries.Max))
	case step == stepCreate && (in.Permanent || !t.r.Compromised):
		return t.giveUp(text)
	case in.Permanent:
		kind = fault.Precondition
	}
	return t.stumble(fault.New(kind, "%s", text))
}

func (t *turn) resetAdvice() string {
	s := t.settings()
	command := "conclave kv patch " + t.Path + " " + s.Field + "=-"
	if s.IdField != "" {
		command += " " + s.IdField + "=ID"
	}
	return "reset it at the issuer, and store it with '" + command + "'"
}

// proposeFirst prefers the pending value of a canceled rotation, which the issuer may accept, and
// which nothing else would revoke.
func (t *turn) proposeFirst() error {
	if left, err := t.credential(t.stored().Pending(t.call())); err == nil && t.proposeCredential(left) == nil {
		t.distrustPending()
		return nil
	}
	generate, err := engine.PasswordsBy(t.call(), t.r.Policy.PasswordPolicy)
	if err != nil {
		return err
	}
	value, err := generate()
	if err != nil {
		return err
	}
	return t.proposeCredential(&conclavev1.IssuedCredential{Value: value})
}

// distrustPending adds a rotation after a leak, because the pending value is older than the leak.
func (t *turn) distrustPending() {
	if t.r.Compromised {
		t.r.Again = 1
	}
}

// promoteTested also replaces a value that was written during the rotation, because the issuer may
// accept only the tested one. The other fields of that write stay.
func (t *turn) promoteTested(formerDead bool) error {
	tested, err := t.credential(t.stored().Pending(t.call()))
	if err != nil {
		return err
	}
	if t.Version != t.r.Former {
		_ = t.proposeCredential(tested) // otherwise the pending value stays as it is
	}
	t.r.FormerDead = formerDead
	if err := t.promote(); err != nil || !formerDead && !t.r.Compromised {
		return err
	}
	if formerDead { // only a hint, which full metadata must not turn into a lockout
		_ = t.markFormer(exposure.DeadVersion, map[string]string{})
	}
	return t.offerStep()
}

// prove records that the issuer rejects the former value, and ends the rotation.
func (t *turn) prove(in *conclavev1.ReportStepRequest) error {
	earlier, complete, err := t.unproven()
	if err != nil {
		return err
	}
	c, s := t.r.Claim, t.schedule
	s.Prover, s.Proof = c.Who, &conclavev1.RotationProof{
		Version: t.r.Former, Worker: c.Who.Name, Host: c.Host, Issuer: in.Address, Time: timestamppb.New(t.now), RotationId: t.r.Id,
	}
	if from, ok := netip.AddrFromSlice(c.Who.From); ok {
		s.Proof.Address = from.Unmap().String()
	}
	survivor := len(earlier) > 0 && !in.EarlierRejected
	if complete && !survivor {
		s.Retired = t.r.Former
		err = t.markFormer(exposure.RetiredVersion, map[string]string{exposure.RejectedBy: t.rejectedBy()})
	}
	if err = cmp.Or(err, t.checked(), t.retire()); err != nil || !survivor || t.r.Id != "" {
		return err
	}
	t.r.Former = t.former()
	t.r.Failure = fmt.Sprintf("the issuer rejects version %d, but may still accept an older one; revoke it there, and rotate again", s.Proof.Version)
	return cmp.Or(t.announceFailure(stepGrace), t.keep())
}

// markFormer adds the dead version under a key to the fields, and stores them as custom metadata.
func (t *turn) markFormer(key string, fields map[string]string) error {
	if fields[key] = fmt.Sprint(t.r.Former); t.isAdopted() {
		fields[exposure.ReplacedVersion] = fields[key]
	}
	return t.values().SetCustom(t.call(), fields)
}

func (t *turn) isAdopted() bool {
	files, _ := t.values().Quotings(t.call())
	return len(files) > 0
}

// rejectedBy is empty for a script, whose issuer is unknown.
func (t *turn) rejectedBy() string {
	if t.settings().Rotator != Database {
		return ""
	}
	a := t.settings().Arguments
	account := codec.Account{Kind: a["kind"], Host: cmp.Or(a["host"], "localhost"), Socket: a["socket"], Port: a["port"], User: a["user"]}
	text, _ := json.Marshal([]*logins.Account{logins.AccountOn(t.r.Claim.Host, account)})
	return string(text)
}
