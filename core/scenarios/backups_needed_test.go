package scenarios_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Vault's clients cannot pass without_backup, so they could not rotate a root password.
func TestRotationWithoutAScheduleRaisesAnAlarm(t *testing.T) {
	t.Parallel()
	s, d := scenario.NewWithSafe(t)
	raised := s.WatchAlarms()
	alarm := func(want bool) func() error {
		return func() error {
			raised.Mu.Lock()
			defer raised.Mu.Unlock()
			if text, checked := raised.Active["backup-needed"]; !checked || (text != "") != want {
				return fmt.Errorf("the alarm is %q", text)
			}
			return nil
		}
	}
	expect := func(want bool) {
		t.Helper()
		clear(raised.Active) // no job is running
		s.RunJobsAfter(time.Second, alarm(want))
	}
	if _, err := s.As("", engine.Write, "safe/turn/saved", ""); !fault.Is(err, fault.Precondition) {
		t.Errorf("over gRPC: %v", err)
	}
	expect(false)
	for _, save := range []func(){
		func() { s.Snapshot() },
		func() {
			s.ScheduleSnapshots(t.TempDir(), 2)
			s.RunJobsAfter(time.Hour, alarm(false))
		},
	} {
		before := d.Code
		r := s.Request(engine.Write, "safe/turn/saved", new(conclavev1.CallRequest))
		r.Edge = "http"
		results, _, err := s.Core.Do(t.Context(), r)
		if err != nil || results[0].Err != nil || d.Code == before || !strings.Contains(strings.Join(results[0].Warnings, ""), "snapshot save") {
			t.Fatalf("over HTTP: %v, %v", results, err)
		}
		expect(true)
		clear(raised.Active)
		save()
		expect(false)
	}
}
