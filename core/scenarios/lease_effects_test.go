package scenarios_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func opens(s *scenario.Stage, key string) func() error {
	return func() error { _, err := s.OpenAccount(key); return err }
}

func TestLeaseOnAnAccount(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	l, err := s.OpenAccount("")
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	if err := errors.Join(b.Has(1), s.HasBelow("core/intents/", 0), s.HasBelow("core/leases/", 1)); err != nil {
		t.Fatal(err)
	}
	if l.Lease.Ttl != 3600 || !l.Lease.Renewable {
		t.Errorf("the lease is %v", l.Lease)
	}
	s.Op(engine.Write, "sys/leases/renew", fmt.Sprintf(`{"lease_id": %q, "increment": "2h"}`, l.Lease.Id))
	if ttl := s.Op(engine.Write, "sys/leases/lookup", fmt.Sprintf(`{"lease_id": %q}`, l.Lease.Id))["ttl"]; ttl != 7200.0 {
		t.Errorf("renewed for 2 hours, it lasts %v", ttl)
	}
	// Nobody knows the path of a lease at first. Above the mounts there was nothing.
	for at, want := range map[string]string{"": "[bank/]", "/bank": "[creds/]", "/bank/creds": "[app/]", "/ban": "[]"} {
		if keys := fmt.Sprint(s.Op(engine.List, "sys/leases/lookup"+at, "")["keys"]); keys != want {
			t.Errorf("leases below %q: %s, want %s", at, keys, want)
		}
	}
	s.Op(engine.Write, "sys/leases/revoke", fmt.Sprintf(`{"lease_id": %q}`, l.Lease.Id))
	if err := errors.Join(b.Has(0), s.HasBelow("core/intents/", 0), s.HasBelow("core/leases/", 0)); err != nil {
		t.Error(err)
	}
	if b.Changes != 2 {
		t.Errorf("the bank has seen %d changes", b.Changes)
	}
}

// A lease ends with its time, and with the token that asked for it.
func TestLeasesEnd(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := scenario.NewWithBank(t)
		if _, err := s.OpenAccount(""); err != nil {
			t.Fatal(err)
		}
		token := s.Must(engine.Write, "auth/token/create", new(conclavev1.CreateTokenRequest)).(*conclavev1.LoginResponse)
		if _, err := s.As(token.Token, engine.Read, "bank/creds/app", ""); err != nil {
			t.Fatal(err)
		}
		s.AwaitSettled(b, 2)
		s.Must(engine.Write, "auth/token/revoke", &conclavev1.RevokeTokenRequest{Token: token.Token})
		s.AwaitSettled(b, 1)
		s.Node.Clock = s.Node.Clock.Add(2 * time.Hour)
		s.AwaitSettled(b, 0)
	})
}

// Nothing is stored of a batch token, nor of who calls without one. So the lease has to know when
// the token ends, and by what role its holder came.
func TestLeasesOfCallersWithoutARecord(t *testing.T) {
	t.Parallel()
	b := &scenario.Bank{Accounts: map[string]string{}}
	s := scenario.NewWorkload(t, b.Engine())
	s.Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
	s.Op(engine.Write, "sys/policies/acl/bank", `{"policy": "path \"bank/*\" { capabilities = [\"read\"] }"}`)
	batch := s.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Type: "batch", Policies: []string{"bank"}, TtlSeconds: 60}).(*conclavev1.LoginResponse)
	if _, err := s.As(batch.Token, engine.Read, "bank/creds/app", ""); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.Must(engine.Write, "auth/cert/certs/bank", &conclavev1.CertRole{Certificate: s.CA.PEM(), TokenPolicies: []string{"bank"}})
	r := s.Callers()["cert"](engine.Read, "bank/creds/app", new(conclavev1.Nothing))
	r.Role = "bank"
	if _, err := s.Do(r); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.Stage.AwaitSettled(b, 2)
	s.Must(engine.Delete, "auth/cert/certs/bank", new(conclavev1.CertRequest))
	s.Stage.AwaitSettled(b, 1)
	s.Node.Clock = s.Node.Clock.Add(2 * time.Minute)
	s.Stage.AwaitSettled(b, 0)
}

// A target that fails, or answers too late, leaves neither a lease nor an account. The caller was
// sent to a log that did not have the cause.
func TestFailedCreationIsUndone(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	b.Before = func(kind string) error {
		if kind == "open" {
			b.Accounts["late"] = "open"
			return errors.New("no answer in time")
		}
		return nil
	}
	if _, err := s.OpenAccount(""); !fault.Is(err, fault.Precondition) {
		t.Fatalf("the target has failed, and the caller hears %v", err)
	} else if strings.Contains(err.Error(), "internal") || !strings.Contains(s.Logged.String(), "no answer in time") {
		t.Errorf("the caller hears %q, and the log has %q", err, s.Logged.String())
	}
	if err := s.HasBelow("core/leases/", 0); err != nil {
		t.Error(err)
	}
	delete(b.Accounts, "late")
	s.Node.Clock = s.Node.Clock.Add(time.Minute)
	s.AwaitSettled(b, 0)
}

// A new account had the name of one that somebody else has. That was taken for a failed creation,
// and theirs was dropped.
func TestWhatIsSomebodyElsesStays(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	b.Before = func(kind string) error {
		if kind == "open" {
			return fault.New(fault.AlreadyExists, "somebody else has an account of this name")
		}
		return nil
	}
	if _, err := s.OpenAccount(""); !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), "somebody else") {
		t.Errorf("the caller hears %v", err)
	}
	s.Node.Clock = s.Node.Clock.Add(time.Minute)
	s.AwaitSettled(b, 0)
	if b.Changes != 0 {
		t.Error("their account was closed")
	}
}

// crash makes the leader end while a call opens an account: before the target has it, or after.
func crash(s *scenario.Stage, b *scenario.Bank, after bool, call func() error) {
	s.Helper()
	down := errors.New("the leader is gone")
	b.Before = func(string) error {
		s.Node.CommitErr, b.Before = down, nil
		if after {
			return nil
		}
		return down
	}
	if call() == nil {
		s.Fatal("a leader that is gone has answered")
	}
	s.Node.CommitErr = nil
	if _, err := s.Node.Propose(s.Context(), fsm.BeginTerm(7)); err != nil {
		s.Fatal(err)
	}
}

// A change that was committed just before a switch was refused as if it had no effect.
func TestCommittedChangeInAClusterThatStopsServing(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithBank(t)
	s.Node.AfterCommit = func() { s.BeginSwitch() }
	if _, err := s.OpenAccount(""); !fault.Is(err, fault.Unknown) {
		t.Errorf("the answer is %v", err)
	}
}

// Who revoked a lease while its target was down waited for long, and heard that it may or may not
// have taken effect.
func TestRevocationWithoutTheTarget(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	l, err := s.OpenAccount("")
	if err != nil {
		t.Fatal(err)
	}
	b.Before = func(string) error { return errors.New("down") }
	if _, err := s.Do(s.Request(engine.Write, "sys/leases/revoke", &conclavev1.LeaseRequest{LeaseId: l.Lease.Id})); !fault.Is(err, fault.Precondition) {
		t.Errorf("the account exists, and the revocation returns %v", err)
	}
	if err := errors.Join(b.Has(1), s.HasBelow("core/leases/", 0)); err != nil {
		t.Error(err)
	}
	b.Before = nil
	s.Node.Clock = s.Node.Clock.Add(time.Minute)
	s.AwaitSettled(b, 0)
}

// What a leader has left behind is undone by the next one, twice: the former one may be late.
func TestCreationWithoutAnAnswerIsUndone(t *testing.T) {
	t.Parallel()
	for _, after := range []bool{false, true} {
		s, b := scenario.NewWithBank(t)
		crash(s, b, after, opens(s, ""))
		stop := s.RunJobs()
		testwait.Eventually(t, func() error { return errors.Join(b.Has(0), s.HasBelow("core/leases/", 0)) })
		stop()
		if err := s.HasBelow("core/intents/", 1); err != nil {
			t.Errorf("a late change of the former leader would stay: %v", err)
		}
		s.Node.Clock = s.Node.Clock.Add(time.Minute)
		s.AwaitSettled(b, 0)
	}
}

// What was created in spite of a crash was created once more later, and without the end of its
// lease.
func TestRepeatedCreationKnowsItsEnd(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	crash(s, b, true, opens(s, "key"))
	if _, err := s.OpenAccount("key"); err != nil {
		t.Fatal(fault.Detail(err))
	}
	before := b.Changes
	s.Node.Clock = s.Node.Clock.Add(time.Minute)
	s.AwaitSettled(b, 1)
	if b.Changes == before || b.Endless > 0 {
		t.Errorf("%d changes, and %d accounts without an end", b.Changes-before, b.Endless)
	}
}

// The kept answer of a call whose leader has died would name an account that is not there.
func TestRepeatSettlesTheIntentFirst(t *testing.T) {
	t.Parallel()
	for _, after := range []bool{false, true} {
		s, b := scenario.NewWithBank(t)
		crash(s, b, after, opens(s, "key"))
		first, err := s.OpenAccount("key")
		if err != nil {
			t.Fatal(fault.Detail(err))
		}
		if err := b.Has(1); err != nil {
			t.Error(err)
		}
		again, err := s.OpenAccount("key")
		if err != nil || again.Lease.Id != first.Lease.Id {
			t.Errorf("the same call has the lease %v, and then %v, %v", first.Lease, again, err)
		}
		s.Node.Clock = s.Node.Clock.Add(time.Minute)
		s.AwaitSettled(b, 1)
	}
}

// A target that is down for long raised no alarm when many changes waited for it: they are tried in
// turns, and each had failed too seldom.
func TestTargetThatIsDownRaisesAnAlarm(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := scenario.NewWithBank(t)
		for i := range 20 {
			if _, err := s.OpenAccount(fmt.Sprint(i)); err != nil {
				t.Fatal(err)
			}
		}
		b.Before = func(string) error { return fault.New(fault.Unavailable, "the bank is closed") }
		s.Node.Clock = s.Node.Clock.Add(2 * time.Hour)
		stop := s.RunJobs()
		testwait.Eventually(t, func() error {
			if text := s.Node.LastAlarm.Load(); text == nil || !strings.Contains(*text, "keep failing") {
				return errors.New("there is no alarm")
			}
			return nil
		})
		stop()
		b.Before = nil
		s.Node.Clock = s.Node.Clock.Add(time.Minute) // no earlier attempt can take effect any more
		s.AwaitSettled(b, 0)
	})
}
