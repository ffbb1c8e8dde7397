package core_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// What a change has come to is in the state with the change itself, and both values before that.
func TestBothValuesAreKnownUntilAChangeIsSettled(t *testing.T) {
	t.Parallel()
	s, d := scenario.NewWithSafe(t)
	s.Op(engine.Write, "safe/turn/now", "")
	first, next := s.SafeCodes()
	if first != d.Code || next != "" {
		t.Errorf("the state has %q and %q, the safe %q", first, next, d.Code)
	}
	d.Jammed = "code"
	if _, err := s.As("", engine.Write, "safe/turn/now", ""); !fault.Is(err, fault.Unknown) {
		t.Errorf("a safe that is jammed: %v", err)
	}
	now, next := s.SafeCodes()
	if now != first || next == "" || next == first {
		t.Errorf("the state has %q and %q while the safe is jammed", now, next)
	}
	d.Mu.Lock()
	d.Jammed = ""
	d.Mu.Unlock()
	stop := s.RunJobs()
	defer stop()
	testwait.Eventually(t, func() error {
		if now, pending := s.SafeCodes(); now != next || pending != "" {
			return fmt.Errorf("the state has %q and %q", now, pending)
		}
		return nil
	})
	d.Mu.Lock()
	defer d.Mu.Unlock()
	if d.Code != next {
		t.Errorf("the safe has another code than the state")
	}
}

func TestWhatIsDueIsDone(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, d := scenario.NewWithSafe(t)
		s.Op(engine.Write, "safe/turn/now", "")
		first := d.Code
		s.Advance(time.Hour)
		stop := s.RunJobs()
		defer stop()
		testwait.Eventually(t, func() error {
			if now, next := s.SafeCodes(); now == first || next != "" {
				return fmt.Errorf("the code has changed: %v, another one is on its way: %v", now != first, next != "")
			}
			return nil
		})
	})
}

// A restore would lock the cluster out if no archive had the new value.
func TestArchiveIsSavedBeforeTheChange(t *testing.T) {
	t.Parallel()
	s, d := scenario.NewWithSafe(t)
	if _, err := s.As("", engine.Write, "safe/turn/saved", ""); !fault.Is(err, fault.Precondition) || d.Code != "" {
		t.Errorf("without a place for archives: %v", err)
	}
	dir := t.TempDir()
	s.Op(engine.Write, "sys/snapshots/schedule", fmt.Sprintf(`{"interval_seconds": "24h", "keep": 5, "directory": %q}`, dir))
	var before []string
	d.Before = func() { before = scenario.FilesIn(t, dir) }
	s.Op(engine.Write, "safe/turn/saved", "")
	if len(before) != 2 {
		t.Errorf("the archives before the change are %v", before)
	}
	s.Advance(time.Second) // archives are named by their time
	s.Op(engine.Write, "safe/turn/saved", "")
	if len(before) != 3 {
		t.Errorf("the archives before the second change are %v", before)
	}
}

// The target holds to the end of a lease by itself, and so it has to know the new one. A target
// that does not take it loses the account all the same.
func TestRenewalReachesTheTarget(t *testing.T) {
	t.Parallel()
	for _, jammed := range []string{"", "stay"} {
		s, d := scenario.NewWithSafe(t)
		l, err := s.IssueLease("safe/guest")
		if err != nil {
			t.Fatal(fault.Detail(err))
		}
		began := s.Node.Clock
		if left := d.Guests["guest"].Sub(began).Round(time.Minute); left != time.Hour {
			t.Errorf("the safe lets a guest in for %v", left)
		}
		s.Advance(30 * time.Minute)
		d.Jammed = jammed
		s.Op(engine.Write, "sys/leases/renew", fmt.Sprintf(`{"lease_id": %q}`, l.Id))
		if until := d.Guests["guest"].Sub(began).Round(time.Minute); (until == 90*time.Minute) != (jammed == "") {
			t.Errorf("jammed %q, the safe lets the guest in for %v", jammed, until)
		}
		s.Op(engine.Write, "sys/leases/revoke", fmt.Sprintf(`{"lease_id": %q}`, l.Id))
		if len(d.Guests) != 0 {
			t.Errorf("jammed %q: the guest stays", jammed)
		}
	}
}
