package core_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// bank is a system outside of the cluster that has accounts.
type bank struct {
	mu       sync.Mutex
	accounts map[string]string
	changes  int
	fences   []engine.Fence
	// endless is how many accounts were opened without being told when their lease ends.
	endless int
	// before is called ahead of each change, and may refuse it.
	before func(kind string) error
}

func (b *bank) effect(kind string) engine.Effect {
	return func(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
		return func(_ context.Context, f engine.Fence) error {
			if b.before != nil {
				if err := b.before(kind); err != nil {
					return err
				}
			}
			b.mu.Lock()
			defer b.mu.Unlock()
			b.changes, b.fences = b.changes+1, append(b.fences, f)
			if kind == "open" && call.Expires.IsZero() {
				b.endless++
			}
			if b.accounts[string(data)] = "open"; kind == "close" {
				delete(b.accounts, string(data))
			}
			return nil
		}, nil
	}
}

func (b *bank) has(n int) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.accounts) != n {
		return fmt.Errorf("the bank has the accounts %v, not %d", b.accounts, n)
	}
	return nil
}

func (b *bank) engine() engine.Engine {
	open := engine.Handle(engine.Read, "creds/*", "open an account", func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
		name := call.Path + "-" + state.NewID()
		if call.Path == "big" {
			name += strings.Repeat("-", 100<<10)
		}
		call.Intent = &engine.Intent{Kind: "open", Subject: name, Data: []byte(name)}
		call.Lease = &engine.Lease{TTL: time.Hour, Renewable: true, End: engine.Intent{Kind: "close", Subject: name, Data: []byte(name)}}
		if call.Path == "kept" { // whose end the bank knows
			call.Lease.Renew = "open"
		}
		if call.Path == "gift" { // that nobody takes back
			call.Lease.End = engine.Intent{Subject: name}
		}
		return &conclavev1.Json{Object: fmt.Appendf(nil, `{"name":%q}`, name)}, nil
	})
	// One account for all, which is always there.
	share := engine.Handle(engine.Read, "shared", "share an account", func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
		call.Lease = &engine.Lease{TTL: time.Hour, End: engine.Intent{Kind: "close", Subject: "shared"}}
		return &conclavev1.Json{Object: []byte(`{"name":"shared"}`)}, nil
	})
	// The key to the bank, and beside it something that is no credential.
	keep := func(prefix string) []engine.Route {
		return []engine.Route{
			engine.Handle(engine.Write, prefix+"*", "keep a text", func(_ context.Context, call *engine.Call, in *conclavev1.Json) (*conclavev1.Nothing, error) {
				call.Tx.Put(prefix+call.Path, &engine.Record{Value: in.Object})
				return new(conclavev1.Nothing), nil
			}),
			engine.Handle(engine.Read, prefix+"*", "show it", func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
				r, ok, err := call.Tx.Get(prefix + call.Path)
				if err != nil || !ok {
					return nil, cmp.Or(err, error(fault.New(fault.NotFound, "there is none")))
				}
				return &conclavev1.Json{Object: r.Value}, nil
			}),
		}
	}
	return engine.Engine{
		Type: "bank", Routes: engine.Settings(impact.Neutral, slices.Concat([]engine.Route{open, share}, keep("keys/"), keep("notes/"))),
		Records:  append(engine.Declare(engine.RestoreCredential, "keys/*"), engine.Declare(engine.RestoreWithMount, "notes/*")...),
		External: engine.External{Effects: map[string]engine.Effect{"open": b.effect("open"), "close": b.effect("close")}, Compare: b.compare},
	}
}

func (b *bank) compare(_ *engine.Call, leased map[string]bool) (func(context.Context) ([]string, error), error) {
	return func(context.Context) (found []string, err error) {
		b.mu.Lock()
		defer b.mu.Unlock()
		for name := range b.accounts {
			if !leased[name] {
				found = append(found, "no lease covers "+name)
			}
		}
		for name := range leased {
			if b.accounts[name] == "" {
				found = append(found, "there is no "+name)
			}
		}
		slices.Sort(found)
		return found, nil
	}, nil
}

func setUpBank(t *testing.T) (*scenario.Stage, *bank) {
	b := &bank{accounts: map[string]string{}}
	s := scenario.New(t, b.engine()).Unseal()
	s.Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
	return s, b
}

// openAccount opens an account with an idempotency key, and returns the lease on it.
func openAccount(s *scenario.Stage, key string) (*conclavev1.Leased, error) {
	r := s.Request(engine.Read, "bank/creds/app", new(conclavev1.Nothing))
	r.IdempotencyKey = key
	out, err := s.Do(r)
	if err != nil {
		return nil, err
	}
	return out.(*conclavev1.Leased), nil
}

func opens(s *scenario.Stage, key string) func() error {
	return func() error { _, err := openAccount(s, key); return err }
}

// awaitSettled waits until the leader's jobs have made the bank agree with n leases.
func awaitSettled(s *scenario.Stage, b *bank, n int) {
	s.Helper()
	stop := s.RunJobs()
	defer stop()
	testwait.Eventually(s, func() error {
		return errors.Join(b.has(n), s.HasBelow("core/intents/", 0), s.HasBelow("core/leases/", n))
	})
}

func TestLeaseOnAnAccount(t *testing.T) {
	t.Parallel()
	s, b := setUpBank(t)
	l, err := openAccount(s, "")
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	if err := errors.Join(b.has(1), s.HasBelow("core/intents/", 0), s.HasBelow("core/leases/", 1)); err != nil {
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
	if err := errors.Join(b.has(0), s.HasBelow("core/intents/", 0), s.HasBelow("core/leases/", 0)); err != nil {
		t.Error(err)
	}
	if b.changes != 2 {
		t.Errorf("the bank has seen %d changes", b.changes)
	}
}

// A lease ends with its time, and with the token that asked for it.
func TestLeasesEnd(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := setUpBank(t)
		if _, err := openAccount(s, ""); err != nil {
			t.Fatal(err)
		}
		token := s.Must(engine.Write, "auth/token/create", new(conclavev1.CreateTokenRequest)).(*conclavev1.LoginResponse)
		if _, err := s.As(token.Token, engine.Read, "bank/creds/app", ""); err != nil {
			t.Fatal(err)
		}
		awaitSettled(s, b, 2)
		s.Must(engine.Write, "auth/token/revoke", &conclavev1.RevokeTokenRequest{Token: token.Token})
		awaitSettled(s, b, 1)
		s.Node.Clock = s.Node.Clock.Add(2 * time.Hour)
		awaitSettled(s, b, 0)
	})
}

// Nothing is stored of a batch token, nor of who calls without one. So the lease has to know when
// the token ends, and by what role its holder came.
func TestLeasesOfCallersWithoutARecord(t *testing.T) {
	t.Parallel()
	b := &bank{accounts: map[string]string{}}
	s := newWorkload(t, b.engine())
	s.Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
	s.Op(engine.Write, "sys/policies/acl/bank", `{"policy": "path \"bank/*\" { capabilities = [\"read\"] }"}`)
	batch := s.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Type: "batch", Policies: []string{"bank"}, TtlSeconds: 60}).(*conclavev1.LoginResponse)
	if _, err := s.As(batch.Token, engine.Read, "bank/creds/app", ""); err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.Must(engine.Write, "auth/cert/certs/bank", &conclavev1.CertRole{Certificate: s.ca.PEM(), TokenPolicies: []string{"bank"}})
	r := s.callers()["cert"](engine.Read, "bank/creds/app", new(conclavev1.Nothing))
	r.Role = "bank"
	if _, err := s.Do(r); err != nil {
		t.Fatal(fault.Detail(err))
	}
	awaitSettled(s.Stage, b, 2)
	s.Must(engine.Delete, "auth/cert/certs/bank", new(conclavev1.CertRequest))
	awaitSettled(s.Stage, b, 1)
	s.Node.Clock = s.Node.Clock.Add(2 * time.Minute)
	awaitSettled(s.Stage, b, 0)
}

// A target that fails, or answers too late, leaves neither a lease nor an account. The caller was
// sent to a log that did not have the cause.
func TestFailedCreationIsUndone(t *testing.T) {
	t.Parallel()
	s, b := setUpBank(t)
	b.before = func(kind string) error {
		if kind == "open" {
			b.accounts["late"] = "open"
			return errors.New("no answer in time")
		}
		return nil
	}
	if _, err := openAccount(s, ""); !fault.Is(err, fault.Precondition) {
		t.Fatalf("the target has failed, and the caller hears %v", err)
	} else if strings.Contains(err.Error(), "internal") || !strings.Contains(s.Logged.String(), "no answer in time") {
		t.Errorf("the caller hears %q, and the log has %q", err, s.Logged.String())
	}
	if err := s.HasBelow("core/leases/", 0); err != nil {
		t.Error(err)
	}
	delete(b.accounts, "late")
	s.Node.Clock = s.Node.Clock.Add(time.Minute)
	awaitSettled(s, b, 0)
}

// A new account had the name of one that somebody else has. That was taken for a failed creation,
// and theirs was dropped.
func TestWhatIsSomebodyElsesStays(t *testing.T) {
	t.Parallel()
	s, b := setUpBank(t)
	b.before = func(kind string) error {
		if kind == "open" {
			return fault.New(fault.AlreadyExists, "somebody else has an account of this name")
		}
		return nil
	}
	if _, err := openAccount(s, ""); !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), "somebody else") {
		t.Errorf("the caller hears %v", err)
	}
	s.Node.Clock = s.Node.Clock.Add(time.Minute)
	awaitSettled(s, b, 0)
	if b.changes != 0 {
		t.Error("their account was closed")
	}
}

// crash makes the leader end while a call opens an account: before the target has it, or after.
func crash(s *scenario.Stage, b *bank, after bool, call func() error) {
	s.Helper()
	down := errors.New("the leader is gone")
	b.before = func(string) error {
		s.Node.CommitErr, b.before = down, nil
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
	s, _ := setUpBank(t)
	s.Node.AfterCommit = func() { beginSwitch(s) }
	if _, err := openAccount(s, ""); !fault.Is(err, fault.Unknown) {
		t.Errorf("the answer is %v", err)
	}
}

// Who revoked a lease while its target was down waited for long, and heard that it may or may not
// have taken effect.
func TestRevocationWithoutTheTarget(t *testing.T) {
	t.Parallel()
	s, b := setUpBank(t)
	l, err := openAccount(s, "")
	if err != nil {
		t.Fatal(err)
	}
	b.before = func(string) error { return errors.New("down") }
	if _, err := s.Do(s.Request(engine.Write, "sys/leases/revoke", &conclavev1.LeaseRequest{LeaseId: l.Lease.Id})); !fault.Is(err, fault.Precondition) {
		t.Errorf("the account exists, and the revocation returns %v", err)
	}
	if err := errors.Join(b.has(1), s.HasBelow("core/leases/", 0)); err != nil {
		t.Error(err)
	}
	b.before = nil
	s.Node.Clock = s.Node.Clock.Add(time.Minute)
	awaitSettled(s, b, 0)
}

// What a leader has left behind is undone by the next one, twice: the former one may be late.
func TestCreationWithoutAnAnswerIsUndone(t *testing.T) {
	t.Parallel()
	for _, after := range []bool{false, true} {
		s, b := setUpBank(t)
		crash(s, b, after, opens(s, ""))
		stop := s.RunJobs()
		testwait.Eventually(t, func() error { return errors.Join(b.has(0), s.HasBelow("core/leases/", 0)) })
		stop()
		if err := s.HasBelow("core/intents/", 1); err != nil {
			t.Errorf("a late change of the former leader would stay: %v", err)
		}
		s.Node.Clock = s.Node.Clock.Add(time.Minute)
		awaitSettled(s, b, 0)
	}
}

// What was created in spite of a crash was created once more later, and without the end of its
// lease.
func TestRepeatedCreationKnowsItsEnd(t *testing.T) {
	t.Parallel()
	s, b := setUpBank(t)
	crash(s, b, true, opens(s, "key"))
	if _, err := openAccount(s, "key"); err != nil {
		t.Fatal(fault.Detail(err))
	}
	before := b.changes
	s.Node.Clock = s.Node.Clock.Add(time.Minute)
	awaitSettled(s, b, 1)
	if b.changes == before || b.endless > 0 {
		t.Errorf("%d changes, and %d accounts without an end", b.changes-before, b.endless)
	}
}

// The kept answer of a call whose leader has died would name an account that is not there.
func TestRepeatSettlesTheIntentFirst(t *testing.T) {
	t.Parallel()
	for _, after := range []bool{false, true} {
		s, b := setUpBank(t)
		crash(s, b, after, opens(s, "key"))
		first, err := openAccount(s, "key")
		if err != nil {
			t.Fatal(fault.Detail(err))
		}
		if err := b.has(1); err != nil {
			t.Error(err)
		}
		again, err := openAccount(s, "key")
		if err != nil || again.Lease.Id != first.Lease.Id {
			t.Errorf("the same call has the lease %v, and then %v, %v", first.Lease, again, err)
		}
		s.Node.Clock = s.Node.Clock.Add(time.Minute)
		awaitSettled(s, b, 1)
	}
}

// A target that is down for long raised no alarm when many changes waited for it: they are tried in
// turns, and each had failed too seldom.
func TestTargetThatIsDownRaisesAnAlarm(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := setUpBank(t)
		for i := range 20 {
			if _, err := openAccount(s, fmt.Sprint(i)); err != nil {
				t.Fatal(err)
			}
		}
		b.before = func(string) error { return fault.New(fault.Unavailable, "the bank is closed") }
		s.Node.Clock = s.Node.Clock.Add(2 * time.Hour)
		stop := s.RunJobs()
		testwait.Eventually(t, func() error {
			if text := s.Node.LastAlarm.Load(); text == nil || !strings.Contains(*text, "keep failing") {
				return errors.New("there is no alarm")
			}
			return nil
		})
		stop()
		b.before = nil
		s.Node.Clock = s.Node.Clock.Add(time.Minute) // no earlier attempt can take effect any more
		awaitSettled(s, b, 0)
	})
}
