package core_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

const (
	gapDay = 24 * time.Hour
	// keptHistory is a record with a retention of two hours.
	keptHistory = "core/evidence/journal/kept"
)

// withGap runs a test after a jump of 25 days. Pass advances cluster time, and lets the jobs run.
func withGap(t *testing.T, test func(t *testing.T, s *scenario.Stage, pass func(time.Duration))) {
	synctest.Test(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.CommitDirectly(func(tx *state.Tx) error {
			tx.Put(keptHistory, &engine.Record{Index: engine.Index{Expires: s.Node.Now().Add(2 * time.Hour).Unix()}})
			return nil
		})
		defer s.RunJobs("clock", "tidy")()
		pass := func(d time.Duration) {
			<-time.After(time.Second)
			synctest.Wait()
			s.Advance(d)
			<-time.After(10 * time.Second)
			synctest.Wait()
		}
		old := s.Token(&conclavev1.CreateTokenRequest{TtlSeconds: 3600})
		pass(25 * gapDay)
		s.ExpectTokens(false, old.Token)
		checkHistory(s, true)
		test(t, s, pass)
	})
}

func checkHistory(s *scenario.Stage, want bool) {
	s.Helper()
	if v, _ := state.From(s.Node.FSM.State()); (v.Index(keptHistory) != nil) != want {
		s.Fatalf("the record exists: %t", !want)
	}
}

func TestGapPostponesPurgesUntilConfirmed(t *testing.T) {
	t.Parallel()
	withGap(t, func(t *testing.T, s *scenario.Stage, pass func(time.Duration)) {
		if alarms := s.Node.AlarmText("time-gap"); !strings.Contains(alarms, "skipped 25d") {
			t.Errorf("alarms: %s", alarms)
		}
		s.Rejects(engine.Write, "sys/time/confirm", `{"time": "1990-01-01T00:00:00Z"}`, "not the time that you confirmed")
		s.Op(engine.Write, "sys/time/confirm", "")
		pass(0)
		checkHistory(s, false)
		if alarms := s.Node.AlarmText("time-gap"); strings.Contains(alarms, "skipped") {
			t.Errorf("alarms: %s", alarms)
		}
	})
}

func TestGapPostponesPurgesUntilThePeriodHasPassed(t *testing.T) {
	t.Parallel()
	withGap(t, func(_ *testing.T, s *scenario.Stage, pass func(time.Duration)) {
		for range 5 {
			checkHistory(s, true)
			pass(25 * time.Minute)
		}
		checkHistory(s, false)
	})
}

// A correction must age what was written during the gap, and nothing from before it.
func TestGapIsUndone(t *testing.T) {
	t.Parallel()
	for _, restarted := range []bool{true, false} {
		withGap(t, func(t *testing.T, s *scenario.Stage, pass func(time.Duration)) {
			before := s.Node.Now().Add(-25 * gapDay)
			token := s.Token(&conclavev1.CreateTokenRequest{TtlSeconds: 600}).Token
			if restarted {
				pass(-25 * gapDay)
			} else {
				s.Node.Mu.Lock()
				s.Node.AheadBy = 25 * gapDay
				s.Node.Mu.Unlock()
				pass(0)
			}
			if now := s.Node.Now(); now.Sub(before).Abs() > time.Minute || state.ClockOf(s.Node.FSM.State()).Unverified(now) != 0 {
				t.Errorf("restarted %t: the time is %v or unverified, want %v", restarted, now, before)
			}
			s.ExpectTokens(true, token)
			pass(11 * time.Minute)
			s.ExpectTokens(false, token)
			checkHistory(s, true)
		})
	}
}

// An order missed a certificate that seemed expired, and that was valid again after the correction.
func TestGapHidesNoCertificateFromOrders(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	r.IssueTo("dana")
	r.CommitDirectly(func(tx *state.Tx) error { tx.ConfirmTime(r.Node.Now()); return nil })
	r.Advance(40 * gapDay)
	if plan := r.PlanOf("certificate=dana", order.Revoke); !strings.Contains(scenario.DescribeTargets(plan.Targets, false), "dana") {
		t.Errorf("the plan lacks the certificate: %v", plan)
	}
	if list := fmt.Sprint(r.Op(engine.Read, "sys/certificates", "")); !strings.Contains(list, "dana") {
		t.Errorf("the list lacks the certificate: %s", list)
	}
}

// A certificate from the gap was rejected after the correction, so its holder could not renew it.
func TestGapLeavesItsCertificatesUsable(t *testing.T) {
	t.Parallel()
	withGap(t, func(_ *testing.T, s *scenario.Stage, pass func(time.Duration)) {
		dana := s.IssueTo("dana")
		pass(-25 * gapDay)
		if _, err := dana.As("", engine.Read, "sys/mounts", ""); fault.Is(err, fault.Unauthenticated) {
			s.Error(err)
		}
	})
}
