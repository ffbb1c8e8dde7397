package rotation

import (
	"fmt"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

// What the status of a secret's earlier values means for its notes.

// expectsProof reports whether a worker rotates the secret.
func (x *secret) expectsProof() bool {
	return x.rule != nil && x.rule.team != nil && x.rule.Rotator == byWorker
}

// liveValues returns the values that the issuer may accept. If they cannot be read, an earlier one
// may work.
func (x *secret) liveValues() []inventory.LiveValue {
	if x.schedule == nil {
		return nil
	}
	all, err := inventory.LiveValuesOf(x.tx, x.now, x.Item)
	if err != nil {
		status := inventory.ValueStatus{Leak: inventory.LeakUnknown, Validity: inventory.MayWork, AwaitsProof: true}
		return []inventory.LiveValue{{Role: inventory.ReplacedValue, ValueStatus: status}}
	}
	return all
}

// awaitingProof returns the first live value that needs a proof or a statement, and fits. While a
// policy takes precedence, only the values that a worker has replaced need one.
func (x *secret) awaitingProof(fits func(inventory.LiveValue) bool) *inventory.LiveValue {
	for _, v := range x.liveValues() {
		isOwed := v.Role == inventory.IdleValue || x.expectsProof() || v.Version <= x.schedule.Owed
		if v.AwaitsProof && isOwed && fits(v) {
			return &v
		}
	}
	return nil
}

func mayWork(v inventory.LiveValue) bool { return v.Validity == inventory.MayWork }

func isReplaced(v inventory.LiveValue) bool { return v.Role == inventory.ReplacedValue && mayWork(v) }

func isIdle(v inventory.LiveValue) bool { return v.Role == inventory.IdleValue }

func hasLeaked(v inventory.LiveValue) bool {
	return v.HasLeaked() || mayWork(v) && v.Leak == inventory.LeakUnknown
}

// leakAwaitsProof reports whether a leaked value is replaced, but may still work at its issuer.
func (x *secret) leakAwaitsProof() bool { return x.awaitingProof(hasLeaked) != nil }

// revokedAs returns the version as which the current value was revoked, or 0.
func (x *secret) revokedAs() uint32 {
	if all := x.liveValues(); len(all) > 0 {
		return all[0].RevokedAs
	}
	return 0
}

// writtenBack is the failure of a secret whose current value has a proof of its revocation.
func (x *secret) writtenBack() string {
	version := x.revokedAs()
	if version == 0 {
		return ""
	}
	return fmt.Sprintf("the current value is that of version %d, which its issuer has rejected; return to the working version with 'conclave kv rollback %s'", version, advice.Quote(x.Path))
}

// IdleAdvice says how to revoke an idle password that no rotation will replace.
func IdleAdvice(s *conclavev1.RotationSchedule, idle *inventory.LiveValue) string {
	name, removal := "of its former overlap", "remove it"
	if idle.Account != "" {
		name, removal = idle.Account, "remove it with the output of '"+ScheduleCommand(s)+" --sql'"
	}
	return "the idle account " + name + " may still have a password that workers have received; have an administrator " + removal + ", and run '" + Command(s) + " --revoked'"
}

// Trouble is why a variable needs attention, because of the schedule of one of its sources.
type Trouble struct {
	// Status is leaked, rotation-failed, rotation-postponed, unproven, or empty.
	Status string
	// Problem continues a sentence that begins with the variable's name.
	Problem string
}

// TroubleOf examines the schedule of a field.
func (s *Store) TroubleOf(a *Ages, p reference.Place, field string) (Trouble, error) {
	opened, err := a.Query.Open(p, 0)
	if err != nil {
		return Trouble{}, err
	}
	x, err := a.load(opened.Record)
	if err != nil || x == nil || !Changes(x.schedule, field) {
		return Trouble{}, err
	}
	if known, ok := a.troubles[x.Key]; ok {
		return known, nil
	}
	if a.troubles == nil {
		a.troubles = map[string]Trouble{}
	}
	a.troubles[x.Key], err = (&secretTx{Store: s, secret: x}).trouble()
	return a.troubles[x.Key], err
}

func (t *secretTx) trouble() (Trouble, error) {
	command := Command(t.schedule.Settings)
	hasNewValue := t.r.Step == stepGrace && t.r.Again == 0
	if t.r.Id != "" && t.r.Compromised && !hasNewValue {
		return Trouble{"leaked", " has leaked, and is not replaced yet; " + t.leakAdvice()}, nil
	}
	switch leaked := t.awaitingProof(hasLeaked); {
	case leaked == nil:
	case t.Compromised != nil: // the current value has leaked too
		return Trouble{"leaked", " has leaked, and is not replaced yet; run '" + AfterLeak(t.schedule.Settings, t.rotator().LacksWorker()) + "'" + t.idleClause()}, nil
	case isIdle(*leaked):
		return Trouble{"leaked", " was replaced after a leak, but " + IdleAdvice(t.schedule.Settings, leaked)}, nil
	case t.awaitingProof(func(v inventory.LiveValue) bool { return isReplaced(v) && hasLeaked(v) }) != nil:
		return Trouble{"leaked", " was replaced, but nothing proves that its issuer rejects the leaked value; " + t.leakAdvice() + t.idleClause()}, nil
	default:
		return Trouble{"leaked", " was replaced, but other hosts of its account may accept the leaked password; check mysql.user, and then run '" + command + " --revoked'"}, nil
	}
	if why := t.writtenBack(); why != "" {
		return Trouble{"rotation-failed", " probably does not work: " + why}, nil
	}
	isActive, stuck := t.r.Id != "" || t.rule != nil && t.rule.team != nil, " is not rotated: "
	if account := t.returningTo(); account != "" && t.r.Step != stepGrace {
		stuck = " has not returned to the account " + account + ": "
	}
	if isActive {
		if obstacle, err := t.addressObstacle(); obstacle != "" || err != nil {
			return Trouble{"rotation-postponed", stuck + obstacle}, err
		}
	}
	why, isPostponed := strings.CutPrefix(t.failure(), postponed)
	switch {
	case isPostponed && isActive:
		return Trouble{"rotation-postponed", stuck + why}, nil
	case why != "" && isActive:
		return Trouble{"rotation-failed", stuck + why}, nil
	case t.traits().overlaps && t.isWaiting() && t.now.Unix() >= t.r.Until:
		return Trouble{"rotation-postponed", " still has two valid passwords, because something has the old one; see '" + advice.ForApp(t.settings().App).Command("env inspect %s", t.settings().Name) + "'"}, nil
	case t.r.Id == "" && t.awaitingProof(isReplaced) != nil:
		return Trouble{"unproven", " was replaced, but nothing proves that its issuer rejects the previous value; " + t.unprovenAdvice() + t.idleClause()}, nil
	case t.r.Id == "" && t.awaitingProof(isIdle) != nil:
		return Trouble{"unproven", " has no overlap any more, but " + IdleAdvice(t.schedule.Settings, t.awaitingProof(isIdle))}, nil
	case isActive && t.heldBack() != "":
		return Trouble{"rotation-postponed", stuck + t.heldBack()}, nil
	case isActive:
		return t.workerTrouble()
	}
	return Trouble{}, nil
}

// idleClause continues another problem.
func (t *secretTx) idleClause() string {
	if idle := t.awaitingProof(isIdle); idle != nil {
		return ". Also, " + IdleAdvice(t.schedule.Settings, idle)
	}
	return ""
}

// workerTrouble reports a removed worker before the next rotation needs it.
func (t *secretTx) workerTrouble() (Trouble, error) {
	s := t.schedule.Settings
	if s.Worker == "" || s.EverySeconds == 0 {
		return Trouble{}, nil
	}
	if exists, err := app.HasIdentity(t.tx, s.Worker, s.Identity); exists || err != nil {
		return Trouble{}, err
	}
	return Trouble{"rotation-postponed", " is not rotated: its worker in " + s.Worker + " was removed; name another with '" + ScheduleCommand(s) + " --on SERVICE --identity ID'"}, nil
}

func (t *secretTx) unprovenAdvice() string {
	command := Command(t.schedule.Settings)
	if !t.expectsProof() {
		command += " --revoked"
	}
	return "revoke it there, and run '" + command + "'"
}

func (t *secretTx) leakAdvice() string {
	switch why := t.failure(); {
	case why != "":
		return why
	case t.r.Id != "":
		return "its rotation is in progress"
	}
	return t.unprovenAdvice()
}
