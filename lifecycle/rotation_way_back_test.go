package lifecycle_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Every second rotation left programs on the second PostgreSQL account for a whole period.

// withTwoAccounts has a schedule that is not due, and a rotation that was just requested.
func withTwoAccounts(t *testing.T, name string, test func(*model)) {
	withSchedule(t, name, func(s *scheduled) {
		m := newModel(s, "database/overlap", "first-password")
		m.Write(modelSchedule+"/schedule", `{"every": "30d"}`)
		m.happen("rotate")
		test(m)
	})
}

// positions are the steps of both halves.
var positions = []string{"create", "set", "test", "grace", "back-create", "back-set", "back-test", "back-grace"}

func positionOf(s *conclavev1.RotationState) string {
	if s.ReturningTo != nil {
		return "back-" + s.Step
	}
	return s.Step
}

// workUntil lets a reliable worker take steps. The position "" is the end of both halves.
func (m *model) workUntil(position string) *conclavev1.ScheduleStatus {
	m.Helper()
	for range 100 {
		status := m.check()
		if m.claim == nil && positionOf(status.State) == position {
			return status
		}
		if !m.work(true, true) {
			m.control("finish")
			m.pass(3 * time.Minute)
		}
	}
	m.Fatalf("the position %q is not reached after %s:\n%v", position, strings.Join(m.history, " "), m.check().State)
	return nil
}

// wantOriginalAccount asks the issuer.
func (m *model) wantOriginalAccount() {
	m.Helper()
	status := m.workUntil("")
	current := m.versions[status.Version]
	if current.Id != "shop" || status.State.Failure != "" {
		m.Errorf("the rotation has ended on %s after %s:\n%v", current.Id, strings.Join(m.history, " "), status.State)
	}
	for version, c := range m.versions {
		if c.Value != current.Value && m.issuer.accepts(c) {
			m.Errorf("version %d still works after %s", version, strings.Join(m.history, " "))
		}
	}
}

func TestARotationEndsOnTheOriginalAccountWhateverInterruptsIt(t *testing.T) {
	t.Parallel()
	interruptions := map[string]func(*model){
		"leak":   func(m *model) { m.happen("leak") },
		"mark":   func(m *model) { m.Write("sys/variables/web/shop/prod/leaked", `{"names": "URL"}`) },
		"cancel": func(m *model) { m.control("cancel") },
		"pause":  func(m *model) { m.control("pause") },
		"save":   func(m *model) { m.Write(modelSchedule+"/schedule", `{"every": "60d"}`) },
		"stop":   func(m *model) { m.Op(engine.Delete, modelSchedule, "") },
	}
	for _, position := range positions {
		for name, interrupt := range interruptions {
			withTwoAccounts(t, name+" at "+position, func(m *model) {
				m.workUntil(position)
				interrupt(m)
				m.wantOriginalAccount()
			})
		}
	}
}

func TestTheWayBackIsAnOrdinaryRotation(t *testing.T) {
	t.Parallel()
	for _, event := range []string{"rotate", "leak"} {
		withTwoAccounts(t, event, func(m *model) {
			program := m.enroll("default")
			m.happen(event)
			m.workUntil("grace")
			program.ConfirmAs("program", modelSecret, 2)
			m.workUntil("back-grace")
			m.workFor(20)
			status := m.check()
			m.expect(status.State.WaitingFor, "instance program")
			m.expect(m.listed(), "name:URL", "!leaked", "!unproven", "!rotation-")
			isRevokedEarly := status.State.Proof.GetVersion() == 1 && !slices.Contains(status.State.Notes, "compromised")
			if !isRevokedEarly || status.State.GetOutcome() != "waiting" || !m.issuer.accepts(m.versions[2]) {
				m.Fatalf("want a proof for version 1, while version 2 works: %v", status.State)
			}

			program.ConfirmAs("program", modelSecret, 3)
			m.workFor(20)
			if status = m.check(); status.State.GetOutcome() != "done" || status.State.Proof.GetVersion() != 2 {
				m.Errorf("want a proof for version 2: %v", status.State)
			}
			if wait := status.State.Planned.AsTime().Sub(m.Node.Now()); wait < 29*24*time.Hour {
				m.Errorf("the next rotation is in %v", wait)
			}
			m.expect(m.AuditText(), "returning_to")
			m.wantOriginalAccount()
		})
	}
}

func TestAFailedWayBackIsReportedAndRepeated(t *testing.T) {
	t.Parallel()
	fail := func(m *model) {
		m.workUntil("back-create")
		m.pass(0)
		m.work(true, true)
		m.happen("fail")
		m.expect(m.listed(), "status:rotation-failed", "has not returned to the account shop")
	}
	withTwoAccounts(t, "unless it is paused", func(m *model) {
		fail(m)
		m.control("pause")
		m.pass(2 * time.Hour)
		m.expect(positionOf(m.check().State), "back-", "!create")
		m.control("resume")
		m.wantOriginalAccount()
	})
	withTwoAccounts(t, "unless somebody has returned by hand", func(m *model) {
		fail(m)
		m.issuer.accepted["shop"] = "set-by-hand"
		m.Op(engine.Patch, "secret/data/"+modelSecret, `{"data": {"id": "shop", "value": "set-by-hand"}}`)
		m.pass(2 * time.Hour)
		if state := m.check().State; positionOf(state) != "" {
			m.Errorf("a way back is left: %v", state)
		}
	})
}

func TestTheProofOfAWayBackKeepsTheGapsOfALeak(t *testing.T) {
	t.Parallel()
	withTwoAccounts(t, "pooler", func(m *model) {
		const gap = "The clients of the pooler stay connected."
		m.happen("leak")
		m.workUntil("grace")
		m.pass(0)
		step := m.claimWith("")
		report := m.issuer.perform(step)
		report.NotCovered = []string{gap}
		m.expect(m.report(step, report), "<nil>")
		m.expect(fmt.Sprint(m.workUntil("").State.Proof), "version:2", gap)
	})
}

// A leader of 0.7.0 ends a rotation with an empty record.
func TestAScheduleOnTheSecondAccountReturnsAtItsTime(t *testing.T) {
	t.Parallel()
	withTwoAccounts(t, "once", func(m *model) {
		m.workUntil("back-create")
		m.Write(modelSchedule+"/schedule", `{"every": "2d"}`)
		m.CommitDirectly(func(tx *state.Tx) error {
			kv, _ := m.Services.Mounts.Of(tx.View, "secret/"+modelSecret)
			tx.Delete(state.RotationsPrefix + kv.Prefix + modelSecret)
			return nil
		})
		m.pass(47 * time.Hour)
		status := m.Must(engine.Read, modelSchedule, new(conclavev1.Nothing)).(*conclavev1.ScheduleStatus)
		if positionOf(status.State) != "" {
			m.Fatalf("a rotation has begun before its time: %v", status.State)
		}
		m.pass(2 * time.Hour)
		m.wantOriginalAccount()
		if version := m.check().Version; version != 3 {
			m.Errorf("the return has ended with version %d", version)
		}
	})
}
