package lifecycle_test

import (
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// claimURL claims a step of the variable's schedule.
func (s *scheduled) claimURL(want string) *conclavev1.RotationStep {
	s.Helper()
	step := s.worker.Must(engine.Write, workerSteps+"claim", &conclavev1.ClaimStepRequest{Secret: "secret/" + modelSecret, Host: "w1"}).(*conclavev1.RotationStep)
	if step.Step != want {
		s.Fatalf("claimed %q, want %q: %v", step.Step, want, s.RotationState(modelSecret))
	}
	return step
}

func TestAScheduleOfAnEarlierReleaseIsStrict(t *testing.T) {
	t.Parallel()
	withSchedule(t, "overlap", func(s *scheduled) {
		m := newModel(s, "database/overlap", "first-password")
		v, _ := s.Services.Host.View()
		mount, name := s.Services.Mounts.Of(v, "secret/"+modelSecret)
		path := state.SchedulesPrefix + mount.Prefix + name
		s.CommitDirectly(func(tx *state.Tx) error {
			record, err := state.Read(tx, path, new(peerv1.ScheduleRecord))
			if err != nil {
				return err
			}
			record.Strict = false
			return state.WriteIndexed(tx, path, record, engine.Index{Owner: record.Settings.Worker})
		})
		s.Write("sys/rotation/rotate/secret/"+modelSecret, "{}")
		s.pass(0)
		step := s.claimURL("create")
		m.expect(s.report(step, &stepReport{Inspection: &conclavev1.AccountInspection{Unsupported: []string{"shop has SUPERUSER"}}}), "<nil>")
		m.expect(m.listed(), "status:rotation-postponed", "shop has SUPERUSER", "conclave env schedule URL")
		m.expect(m.stored("current").Value, "first-password")

		v, _ = s.Services.Host.View()
		if record, err := state.Read(v.Begin(false), path, new(peerv1.ScheduleRecord)); !record.GetStrict() || !step.GetStrict() {
			s.Errorf("0.7.0 would be lenient: as a leader %t, as a worker %t, %v", !record.GetStrict(), !step.GetStrict(), err)
		}
	})
}

func TestALeakDoesNotWaitForTheSetup(t *testing.T) {
	t.Parallel()
	withSchedule(t, "mysql", func(s *scheduled) {
		m := &model{scheduled: s}
		take := func(name, rotator string, report *stepReport) {
			s.Helper()
			s.pass(0)
			step := s.claimURL(name)
			if err := s.report(step, report); err != nil || step.Rotator != rotator {
				s.Fatalf("%s with %s, want %s: %v", name, step.Rotator, rotator, err)
			}
		}
		lacksSetup := func() *stepReport {
			return &stepReport{Failure: "no procedure", Permanent: true, Inspection: new(conclavev1.AccountInspection)}
		}
		s.Write("sys/variables/web/shop/prod", `{"set": [{"name": "URL", "value": %q}]}`, "mysql://shop:"+"first-password@db.example/shop")
		s.Write(modelSchedule+"/schedule", `{"rotator": "database/overlap", "worker": "web/rotator"}`)
		s.Write(modelSchedule, "{}")
		take("create", "database/overlap", lacksSetup())
		s.claimURL("") // only a leak is worth an outage

		s.Write(modelSchedule, `{"compromised": true}`)
		take("create", "database/overlap", &stepReport{Failure: "the database is down"})
		s.pass(time.Minute)
		take("create", "database/overlap", lacksSetup())
		take("create", "database", new(stepReport))
		s.Write(modelSchedule, "{}") // a repeated command continues the rotation
		take("set", "database", new(stepReport))
		take("test", "database", &stepReport{OldRejected: true})
		take("finish", "database", &stepReport{OldRejected: true, AllHosts: true})
		m.expect(map[string]any{"value": m.stored("current").Value}, "value:*", "!first-password")
		m.expect(s.Op(engine.Read, modelSchedule, ""), "rotator:database/overlap", "problem:no procedure", "outcome:done")
		m.expect(m.listed(), "status:rotation-failed", "!leaked")
	})
}

// The report of a leak was rejected if a worker took a step after its preview.
func TestAStepOfTheWorkerKeepsAPreviewValid(t *testing.T) {
	t.Parallel()
	withSchedule(t, "in place", func(s *scheduled) {
		m := &model{scheduled: s}
		s.Write("sys/variables/web/shop/prod", `{"set": [{"name": "URL", "value": %q}]}`, "mysql://shop:"+"first-password@db.example/shop")
		s.Write(modelSchedule+"/schedule", `{"rotator": "database", "worker": "web/rotator"}`)
		s.Write(modelSchedule, "{}")
		s.pass(0)
		step := s.claimURL("create")
		preview := s.Write(modelSchedule, `{"compromised": true, "dry_run": true}`)
		m.expect(s.report(step, new(stepReport)), "<nil>")
		m.expect(s.Write(modelSchedule, `{"compromised": true, "basis": %q}`, preview["basis"]), "step:set", "no grace period", "already in progress")
	})
}

// A second schedule took the passwords of the first for lost ones, and its SQL reset them.
func TestOnlyAScheduleThatHasPassedACheckResetsPasswords(t *testing.T) {
	t.Parallel()
	withSchedule(t, "resets", func(s *scheduled) {
		s.Write("sys/variables/web/shop/prod", `{"set": [{"name": "URL", "value": %q}]}`, "postgres://shop:"+"first-password@db.example/shop")
		check := func(report *stepReport) *conclavev1.RotationStep {
			s.Helper()
			s.Write(modelSchedule+"/schedule", `{"worker": "web/rotator"}`)
			step := s.claimURL("check")
			if err := s.report(step, report); err != nil {
				s.Fatal(err)
			}
			return step
		}
		for _, hasPassed := range []bool{false, true} {
			for _, report := range []*stepReport{{Failure: "idle", IdleRejected: true}, {Failure: "current", CurrentRejected: true}} {
				step := check(report)
				sql := s.Must(engine.Write, modelSchedule+"/setup", new(conclavev1.Nothing)).(*conclavev1.ScheduleSetup).Sql
				if resets := strings.Contains(sql, "ALTER ROLE %I PASSWORD"); resets != hasPassed || step.GetNeverPassed() == hasPassed {
					s.Errorf("has passed: %t, the %s password is reset: %t, the worker knows: %t", hasPassed, report.Failure, resets, step.GetNeverPassed() != hasPassed)
				}
			}
			check(new(stepReport))
		}
	})
}
