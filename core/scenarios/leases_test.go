package scenarios_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A lease that was given while its mount was being removed stayed without anybody who could take it
// back: the removal had looked for leases before. Now the mount stays for that, hidden.
func TestMountIsRemovedWithWhatItGives(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		for _, during := range []bool{false, true} {
			s, b := scenario.NewWithBank(t)
			give := func() {
				if _, err := s.IssueLease("bank/creds/app"); err != nil {
					t.Error(fault.Detail(err))
				}
			}
			if during {
				s.Node.BeforeCommit = give
			} else {
				give()
			}
			s.Op(engine.Delete, "sys/mounts/bank", "")
			if _, err := s.IssueLease("bank/creds/app"); !fault.Is(err, fault.NotFound) {
				t.Errorf("a mount that was removed gives something: %v", err)
			}
			s.Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
			if _, err := s.IssueLease("bank/creds/app"); err != nil {
				t.Error(fault.Detail(err))
			}
			s.AwaitSettled(b, 1)
			retired(s)
		}
	})
}

// retired waits until nothing is left of removed mounts.
func retired(s *scenario.Stage) {
	s.Helper()
	stop := s.RunJobs()
	defer stop()
	testwait.Eventually(s, func() error {
		v, _ := state.From(s.Node.FSM.State())
		if table, err := state.Read(v.Begin(false), "core/mounts", new(peerv1.MountTable)); err != nil || len(table.Removed) > 0 {
			return fmt.Errorf("the removed mount is still there: %v, %v", table.Removed, err)
		}
		return errors.Join(s.HasBelow("core/intents/", 0), s.HasBelow("core/revoked-leases/", 0))
	})
}

// A lease that was given while its namespace was being removed stayed without anybody who could
// take it back: the removal never looked.
func TestNamespaceIsRemovedWithWhatItGives(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := scenario.NewWithBank(t)
		s.Must(engine.Write, "sys/namespaces/team", new(conclavev1.CreateNamespaceRequest))
		s.In("team").Must(engine.Write, "sys/namespaces/api", new(conclavev1.CreateNamespaceRequest))
		api := s.In("team/api")
		api.Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
		s.Node.BeforeCommit = func() {
			if _, err := api.IssueLease("bank/creds/app"); err != nil {
				t.Error(fault.Detail(err))
			}
		}
		if r := s.Op(engine.Delete, "sys/namespaces/team", ""); r["ending"] == nil {
			t.Errorf("it goes while an account is open: %v", r)
		}
		s.AwaitSettled(b, 0)
	})
}

// What a token gets with its last use would end with the token: at once.
func TestLastUseGivesNoLease(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := scenario.NewWithBank(t)
		by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}, NumUses: 2}).Token)
		if _, err := by.IssueLease("bank/creds/app"); err != nil {
			t.Error(fault.Detail(err))
		}
		if _, err := by.IssueLease("bank/creds/app"); !fault.Is(err, fault.Invalid) {
			t.Errorf("the last use of a token: %v", err)
		}
		if err := b.Has(1); err != nil {
			t.Error(err)
		}
		s.AwaitSettled(b, 0) // the token has ended
	})
}

// Nobody could renew or revoke a lease whose mount had moved, or whose id was longer than a path.
func TestLeaseIDs(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	for _, path := range []string{"bank", `it's "the"/bank`, "bank2/eu"} {
		if path != "bank" {
			s.Op(engine.Write, "sys/mounts/"+path, `{"type": "bank"}`)
		}
		for _, name := range []string{"app", `a "b"/c'd`, strings.Repeat("x", engine.MaxPath-len(path+"/creds/"))} {
			l, err := s.IssueLease(path + "/creds/" + name)
			if err != nil {
				t.Fatal(fault.Detail(err))
			}
			for _, moves := range [][2]string{{path, "elsewhere/now"}, {"elsewhere/now", path}} {
				s.Op(engine.Write, "sys/remount", fmt.Sprintf(`{"from": %q, "to": %q}`, moves[0], moves[1]))
				if _, err := s.As("", engine.Write, "sys/leases/renew", fmt.Sprintf(`{"lease_id": %q}`, l.Id)); err != nil {
					t.Errorf("%.40s, moved to %s: %v", l.Id, moves[1], err)
				}
			}
			if _, err := s.As("", engine.Write, "sys/leases/revoke", fmt.Sprintf(`{"lease_id": %q}`, l.Id)); err != nil {
				t.Errorf("%.40s: %v", l.Id, err)
			}
		}
	}
	if err := b.Has(0); err != nil {
		t.Error(err)
	}
}

// Two leases on one account that ended together stopped the job that ends leases, for good.
func TestLeasesOnOneAccountEnd(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := scenario.NewWithBank(t)
		by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}}).Token)
		for range 3 {
			if _, err := by.IssueLease("bank/shared"); err != nil {
				t.Fatal(fault.Detail(err))
			}
		}
		if err := s.HasBelow("core/leases/", 3); err != nil {
			t.Error(err)
		}
		s.Must(engine.Write, "auth/token/revoke", &conclavev1.RevokeTokenRequest{Token: by.Bearer})
		s.AwaitSettled(b, 0)
	})
}

// A read that gave a lease without a change outside was answered anew when it was repeated.
func TestRepeatedReadHasTheSameLease(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithBank(t)
	ids := map[string]bool{}
	for range 2 {
		r := s.Request(engine.Read, "bank/shared", new(conclavev1.Nothing))
		r.IdempotencyKey = "key"
		out, err := s.Do(r)
		if err != nil {
			t.Fatal(fault.Detail(err))
		}
		ids[out.(*conclavev1.Leased).Lease.Id] = true
	}
	if len(ids) != 1 {
		t.Errorf("one call with an idempotency key has the leases %v", ids)
	}
}

// The repeated call opened the account, and was refused after that. A read is judged before it is
// known to be a repeat, so this asks for a wrapped answer.
func TestRepeatWithoutTheRightSettlesNothing(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	s.Policy("bank", `path "bank/*" { capabilities = ["read"] }`)
	by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"bank"}}).Token)
	call := func() error {
		r := by.Request(engine.Read, "bank/creds/app", new(conclavev1.Nothing))
		r.IdempotencyKey, r.WrapTTL = "key", time.Minute
		_, err := by.Do(r)
		return err
	}
	crash(s, b, false, call)
	s.Policy("bank", `path "other/*" { capabilities = ["read"] }`)
	if err := call(); !fault.Is(err, fault.Denied) {
		t.Errorf("a repeat by who may not read any more: %v", err)
	}
	if b.Changes != 0 {
		t.Errorf("the bank has made %d changes for a call that is refused", b.Changes)
	}
}

// All that was to be taken back at once did not fit into a transaction, and stayed.
func TestManyLeasesEnd(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := scenario.NewWithBank(t)
		by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}}).Token)
		for range 45 {
			if _, err := by.IssueLease("bank/creds/big"); err != nil {
				t.Fatal(fault.Detail(err))
			}
		}
		s.Must(engine.Write, "auth/token/revoke", &conclavev1.RevokeTokenRequest{Token: by.Bearer})
		s.AwaitSettled(b, 0)
	})
}

// The check of the disks came before anything was to be written.
func TestFullDisksGiveNoLease(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	l, err := s.IssueLease("bank/creds/app")
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	s.Node.Full = true
	if _, err := s.IssueLease("bank/creds/app"); !fault.Is(err, fault.Exhausted) {
		t.Errorf("an account is opened while the disks are full: %v", err)
	}
	s.Op(engine.Write, "sys/leases/revoke", fmt.Sprintf(`{"lease_id": %q}`, l.Id))
	if err := b.Has(0); err != nil {
		t.Error(err)
	}
}

// A follower charged for a read before it found out that the leader has to answer, which charged
// again.
func TestReadThatChangesIsChargedOnce(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithBank(t)
	s.Must(engine.Write, "sys/quotas/rate-limit/bank", &conclavev1.RateLimitQuota{Path: "bank", Rate: 4, Interval: 3600, GroupBy: "none"})
	s.Node.OnForward = func(ctx context.Context, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
		s.Node.Hung = nil // this is the other node now
		return s.Core.Forwarded(ctx, message)
	}
	passed := scenario.CountAdmitted(t, 6, func() error {
		s.Node.Hung = make(chan struct{}, 1)
		_, err := s.IssueLease("bank/creds/app")
		return err
	})
	if s.Node.Hung = nil; passed != 4 {
		t.Errorf("%d of 4 reads have passed the quota", passed)
	}
}

// Changes that callers waited for counted among those that the job has under way, and as many as it
// makes at once for a mount kept it from taking anything back there.
func TestBusyMountTakesBack(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := scenario.NewWithBank(t)
		by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}}).Token)
		if _, err := by.IssueLease("bank/creds/app"); err != nil {
			t.Fatal(fault.Detail(err))
		}
		const callers = 16
		entered, release, answered := make(chan struct{}, callers), make(chan struct{}), make(chan error, callers)
		b.Before = func(kind string) error {
			if kind == "open" {
				entered <- struct{}{}
				<-release
			}
			return nil
		}
		for range callers {
			go func() { _, err := s.IssueLease("bank/creds/app"); answered <- err }()
		}
		for range callers {
			<-entered
		}
		s.Must(engine.Write, "auth/token/revoke", &conclavev1.RevokeTokenRequest{Token: by.Bearer})
		stop := s.RunJobs()
		testwait.Eventually(t, func() error { return b.Has(0) })
		stop()
		close(release)
		for range callers {
			if err := <-answered; err != nil {
				t.Error(fault.Detail(err))
			}
		}
	})
}

// A leader that was paused after it had noted its attempt took the fence from the newest state:
// that of the next leader's attempt. So the target could not tell its late change.
func TestFenceIsThatOfTheOwnAttempt(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	crash(s, b, false, opens(s, "key"))
	var other uint64
	s.Node.AfterCommit = func() {
		if _, err := s.Node.Propose(t.Context(), fsm.BeginTerm(9)); err != nil {
			t.Error(err)
		}
		v, _ := state.From(s.Node.FSM.State())
		tx := v.Begin(true)
		for path := range v.Scan("core/intents/", "") {
			r, _, err := tx.Get(path)
			if err != nil {
				t.Error(err)
			}
			tx.Put(path, r)
		}
		verdict, err := s.Node.Propose(t.Context(), tx.Txn())
		if err != nil || !verdict.Committed() {
			t.Error("the other leader makes no attempt", err)
		}
		other = verdict.Revision
	}
	if _, err := s.OpenAccount("key"); err != nil {
		t.Fatal(fault.Detail(err))
	}
	for _, f := range b.Fences {
		if f.Index == other {
			t.Errorf("the fence of another leader's attempt is used: %v", f)
		}
	}
}

// When nothing was to be taken back, the caller heard that the leader had changed.
func TestFailedGiftTellsWhy(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	b.Before = func(string) error { return errors.New("closed today") }
	if _, err := s.IssueLease("bank/creds/gift"); !fault.Is(err, fault.Precondition) {
		t.Errorf("the target has failed, and the caller hears %v", err)
	}
	if err := errors.Join(s.HasBelow("core/leases/", 0), s.HasBelow("core/intents/", 0)); err != nil {
		t.Error(err)
	}
}

// Whoever read something by a path that begins with its namespace got a lease that could not be
// found by its id, as that had lost the namespace. It is found by who holds it, and by who may make
// the call in its namespace.
func TestLeaseOfAnInnerNamespace(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	s.Must(engine.Write, "sys/namespaces/team", new(conclavev1.CreateNamespaceRequest))
	s.In("team").Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
	s.Policy("outside", `path "team/bank/*" { capabilities = ["read"] } path "sys/leases/*" { capabilities = ["update"] }`)
	by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"outside"}}).Token)
	other := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"outside"}}).Token)
	in := core.Request{ID: state.NewID(), Edge: "test", Token: by.Bearer, Ops: []core.Op{{Verb: engine.Read, Path: "team/bank/creds/app", Input: new(conclavev1.Nothing)}}}
	out, err := by.Do(&in)
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	lease.Name(out, "team/bank/creds/app", in.Ops[0].Path)
	id := out.(*conclavev1.Leased).Lease.Id
	// Over HTTP a revocation of what is not found succeeds, so one that has no effect is denied.
	for spelling, want := range map[string]fault.Kind{"sys/leases/renew": fault.NotFound, "sys/leases/revoke": fault.Denied, "sys/leases/lookup": fault.NotFound} {
		if _, err := s.As(other.Bearer, engine.Write, spelling, fmt.Sprintf(`{"lease_id": %q}`, id)); !fault.Is(err, want) {
			t.Errorf("%s by somebody else: %v", spelling, err)
		}
	}
	for _, path := range []string{"sys/leases/renew", "sys/leases/renew/" + id, "sys/leases/lookup", "sys/leases/revoke/" + id} {
		input := fmt.Sprintf(`{"lease_id": %q}`, id)
		if strings.HasSuffix(path, id) {
			input = ""
		}
		if _, err := s.As(by.Bearer, engine.Write, path, input); err != nil {
			t.Errorf("%s: %v", path, fault.Detail(err))
		}
	}
	if err := b.Has(0); err != nil {
		t.Error(err)
	}
}

// All leases below a path end at once for their holders, however many there are, and then at the
// target. Those that were given since go on.
func TestRevokePrefix(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		for _, n := range []int{3, 60} {
			s, b := scenario.NewWithBank(t)
			var last *conclavev1.Lease
			for range n {
				last, _ = s.IssueLease("bank/creds/app/eu")
			}
			if _, err := s.IssueLease("bank/creds/apple"); err != nil {
				t.Fatal(fault.Detail(err))
			}
			s.Op(engine.Write, "sys/leases/revoke-prefix/bank/creds/app", `{"sync": false}`)
			if _, err := s.As("", engine.Write, "sys/leases/renew", fmt.Sprintf(`{"lease_id": %q}`, last.Id)); !fault.Is(err, fault.NotFound) {
				t.Errorf("%d leases: one is renewed after that: %v", n, err)
			}
			if _, err := s.IssueLease("bank/creds/app/eu"); err != nil {
				t.Error(fault.Detail(err))
			}
			// The job removes the mark one search after the last lease has ended, so it must run
			// until then.
			stop := s.RunJobs()
			testwait.Eventually(s, func() error {
				return errors.Join(b.Has(2), s.HasBelow("core/intents/", 0), s.HasBelow("core/leases/", 2), s.HasBelow("core/revoked-leases/", 0))
			})
			stop()
		}
	})
}

// A lease was looked for in the called namespace alone, and "not found" is a success in Vault's
// API.
func TestRevokeLeaseOfAnotherNamespace(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	s.Op(engine.Write, "sys/namespaces/team", `{}`)
	team := s.In("team")
	team.Op(engine.Write, "sys/mounts/own", `{"type": "bank"}`)
	l, err := team.IssueLease("own/creds/app")
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	refused := func(want fault.Kind) {
		t.Helper()
		for _, path := range []string{"revoke/" + l.Id, "revoke-prefix/own/creds", "revoke-force/own/creds"} {
			if _, err := s.As("", engine.Write, "sys/leases/"+path, ""); !fault.Is(err, want) {
				t.Errorf("%s: %v, want %v", path, err, want)
			}
		}
	}
	refused(fault.Invalid)
	team.Op(engine.Write, "sys/leases/revoke/"+l.Id, "")
	s.AwaitSettled(b, 0)
	refused(fault.NotFound)
}

// Somebody may have to give a target up, with all that it has.
func TestRevokeForce(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	b.Before = func(kind string) error {
		if kind == "close" {
			return errors.New("gone")
		}
		return nil
	}
	l, err := s.IssueLease("bank/creds/app")
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	if _, err := s.As("", engine.Write, "sys/leases/revoke/"+l.Id, ""); !fault.Is(err, fault.Precondition) {
		t.Errorf("the account exists, and the revocation returns %v", err)
	}
	if _, err := s.IssueLease("bank/creds/app"); err != nil {
		t.Fatal(fault.Detail(err))
	}
	if n := s.Op(engine.Write, "sys/leases/revoke-force/bank/creds", "")["lease_count"]; n != 2.0 {
		t.Errorf("%v accounts remain, not 2", n)
	}
	if err := errors.Join(b.Has(2), s.HasBelow("core/leases/", 0), s.HasBelow("core/intents/", 0)); err != nil {
		t.Error(err)
	}
}

// A quota counts the leases below its path, in the namespaces there as well, and tells who holds
// the most.
func TestLeaseQuota(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithBank(t)
	s.Must(engine.Write, "sys/namespaces/team", new(conclavev1.CreateNamespaceRequest))
	team := s.In("team")
	team.Op(engine.Write, "sys/mounts/bank", `{"type": "bank"}`)
	s.Op(engine.Write, "sys/quotas/lease-count/bank", `{"path": "bank/creds/app", "max_leases": 2}`)
	s.Op(engine.Write, "sys/quotas/lease-count/team", `{"path": "team/bank", "max_leases": 3}`)
	for in, most := range map[*scenario.Stage]int{s: 2, team: 3} {
		for i := range most + 1 {
			if _, err := in.IssueLease("bank/creds/app"); (err == nil) != (i < most) || err != nil && !fault.Is(err, fault.Exhausted) {
				t.Errorf("lease %d of %d in %q: %v", i+1, most, in.Namespace, err)
			}
		}
	}
	if _, err := s.IssueLease("bank/creds/other"); err != nil {
		t.Error(fault.Detail(err))
	}
	if n := s.Op(engine.Read, "sys/quotas/lease-count/team", "")["counter"]; n != 3.0 {
		t.Errorf("%v leases are counted, not 3", n)
	}
	if top := fmt.Sprint(s.Op(engine.Read, "sys/leases/top", "")["holders"]); !strings.Contains(top, "kind:certificate leases:6") {
		t.Errorf("the operator holds all: %s", top)
	}
}

// A program that repeated its call under the same key after its lease had ended got an account that
// was gone.
func TestRepeatAfterTheEndHasANewLease(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	ids := map[string]bool{}
	for i := range 3 {
		l, err := s.OpenAccount("key")
		if err != nil {
			t.Fatal(fault.Detail(err))
		}
		if ids[l.Lease.Id] = true; i == 1 {
			s.Op(engine.Write, "sys/leases/revoke", fmt.Sprintf(`{"lease_id": %q}`, l.Lease.Id))
		}
	}
	if len(ids) != 2 {
		t.Errorf("two calls before the end and one after it have %d leases, not 2", len(ids))
	}
	if err := b.Has(1); err != nil {
		t.Error(err)
	}
}

// A renewal that was computed before all leases of a path were revoked, and committed after that,
// kept its lease for good.
func TestRenewalLosesToRevocation(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := scenario.NewWithBank(t)
		var last *conclavev1.Lease
		for range 60 {
			last, _ = s.IssueLease("bank/creds/app")
		}
		s.Node.BeforeCommit = func() { s.Op(engine.Write, "sys/leases/revoke-prefix/bank/creds", `{"sync": false}`) }
		if _, err := s.As("", engine.Write, "sys/leases/renew", fmt.Sprintf(`{"lease_id": %q}`, last.Id)); !fault.Is(err, fault.NotFound) {
			t.Errorf("a lease is renewed although it was revoked meanwhile: %v", err)
		}
		s.AwaitSettled(b, 0)
	})
}

// A target that did not answer to a renewal kept the leases of all mounts from ending, and those
// below a path from being revoked.
func TestHangingRenewalHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := scenario.NewWithBank(t)
		by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}}).Token)
		hangs, err := s.IssueLease("bank/creds/kept")
		if err != nil {
			t.Fatal(fault.Detail(err))
		}
		if _, err := s.IssueLease("bank/creds/app"); err != nil {
			t.Fatal(fault.Detail(err))
		}
		if _, err := by.IssueLease("bank/creds/other"); err != nil {
			t.Fatal(fault.Detail(err))
		}
		entered, release, answered := make(chan struct{}), make(chan struct{}), make(chan error)
		b.Before = func(kind string) error {
			if kind == "open" {
				entered <- struct{}{}
				<-release
			}
			return nil
		}
		renew := fmt.Sprintf(`{"lease_id": %q}`, hangs.Id)
		go func() { _, err := s.As("", engine.Write, "sys/leases/renew", renew); answered <- err }()
		<-entered
		s.Op(engine.Write, "sys/leases/revoke-prefix/bank/creds", `{"sync": false}`)
		if err := b.Has(2); err != nil { // the job goes on from there
			t.Error(err)
		}
		if _, err := s.As("", engine.Write, "sys/leases/renew", renew); !fault.Is(err, fault.NotFound) {
			t.Errorf("a lease is renewed after it was revoked: %v", err)
		}
		if _, err := by.IssueLease("bank/shared"); err != nil {
			t.Fatal(fault.Detail(err))
		}
		s.Must(engine.Write, "auth/token/revoke", &conclavev1.RevokeTokenRequest{Token: by.Bearer})
		stop := s.RunJobs()
		testwait.Eventually(t, func() error { return s.HasBelow("core/leases/", 1) })
		close(release)
		if err := <-answered; err != nil {
			t.Error(fault.Detail(err))
		}
		testwait.Eventually(t, func() error { return b.Has(0) })
		stop()
		s.Node.Clock = s.Node.Clock.Add(time.Minute) // the renewal can be late: the account is closed once more
		s.AwaitSettled(b, 0)
	})
}

// The name of a namespace alone, taken for the id of a lease, was an internal error.
func TestLeaseIDIsNoNamespace(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithBank(t)
	s.Must(engine.Write, "sys/namespaces/team", new(conclavev1.CreateNamespaceRequest))
	for _, id := range []string{"team", "team/", "team/x"} {
		if _, err := s.As("", engine.Write, "sys/leases/lookup", fmt.Sprintf(`{"lease_id": %q}`, id)); !fault.Is(err, fault.NotFound) {
			t.Errorf("%s: %v", id, err)
		}
	}
}

// Who may revoke leases of one mount revoked those of all: by an id in the input beside that in the
// path, and by an id that begins with the one mount and goes on with the lease of the other.
func TestPathOfLeaseIsWhatPoliciesJudge(t *testing.T) {
	t.Parallel()
	s, b := scenario.NewWithBank(t)
	s.Op(engine.Write, "sys/mounts/other", `{"type": "bank"}`)
	s.Policy("desk", `path "sys/leases/revoke/bank/*" { capabilities = ["update"] }`)
	desk := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"desk"}}).Token)
	l, err := s.IssueLease("other/creds/app")
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	if _, err := s.As(desk.Bearer, engine.Write, "sys/leases/revoke/bank/x", fmt.Sprintf(`{"lease_id": %q}`, l.Id)); !fault.Is(err, fault.Invalid) {
		t.Errorf("two ids: %v", err)
	}
	if _, err := s.As(desk.Bearer, engine.Write, "sys/leases/revoke/bank"+strings.TrimPrefix(l.Id, "other"), ""); !fault.Is(err, fault.Denied) {
		t.Errorf("the lease of another mount: %v", err)
	}
	if err := b.Has(1); err != nil {
		t.Error(err)
	}
	own, err := s.IssueLease("bank/creds/app")
	if err != nil {
		t.Fatal(fault.Detail(err))
	}
	if _, err := s.As(desk.Bearer, engine.Write, "sys/leases/revoke/"+own.Id, ""); err != nil {
		t.Error(fault.Detail(err))
	}
}

// Nobody could give up what a removed mount had given, nor what a call had created in vain,
// although their target was gone for good. So the mount stayed for ever.
func TestRemovedMountIsGivenUp(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, b := scenario.NewWithBank(t)
		if _, err := s.IssueLease("bank/creds/app"); err != nil {
			t.Fatal(fault.Detail(err))
		}
		b.Before = func(string) error { return errors.New("gone") }
		if _, err := s.IssueLease("bank/creds/vain"); !fault.Is(err, fault.Precondition) {
			t.Fatal(err)
		}
		s.Op(engine.Delete, "sys/mounts/bank", "")
		if n := s.Op(engine.Write, "sys/leases/revoke-force/bank", "")["lease_count"]; n != 2.0 {
			t.Errorf("%v accounts remain, not 2", n)
		}
		retired(s)
	})
}
