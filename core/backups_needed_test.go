package core_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Vault's clients cannot pass without_backup, so they could not rotate a root password.
func TestRotationWithoutAScheduleRaisesAnAlarm(t *testing.T) {
	t.Parallel()
	s, d := setUpSafe(t)
	raised := s.alarms()
	alarm := func(want bool) func() error {
		return func() error {
			raised.mu.Lock()
			defer raised.mu.Unlock()
			if text, checked := raised.now["backup-needed"]; !checked || (text != "") != want {
				return fmt.Errorf("the alarm is %q", text)
			}
			return nil
		}
	}
	expect := func(want bool) {
		t.Helper()
		clear(raised.now) // no job is running
		s.passes(time.Second, alarm(want))
	}
	if _, err := s.as("", engine.Write, "safe/turn/saved", ""); !fault.Is(err, fault.Precondition) {
		t.Errorf("over gRPC: %v", err)
	}
	expect(false)
	for _, save := range []func(){
		func() { s.archive() },
		func() {
			s.schedule(t.TempDir(), 2)
			s.passes(time.Hour, alarm(false))
		},
	} {
		before := d.code
		r := s.request(engine.Write, "safe/turn/saved", new(conclavev1.CallRequest))
		r.Edge = "http"
		results, _, err := s.core.Do(t.Context(), r)
		if err != nil || results[0].Err != nil || d.code == before || !strings.Contains(strings.Join(results[0].Warnings, ""), "snapshot save") {
			t.Fatalf("over HTTP: %v, %v", results, err)
		}
		expect(true)
		clear(raised.now)
		save()
		expect(false)
	}
}
