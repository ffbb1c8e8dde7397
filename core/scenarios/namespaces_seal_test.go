package scenarios_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestNamespaceIsOpenedByItsHolders(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	other, team := s.NewNamespace("other"), s.NewNamespace("team")
	api := team.NewNamespace("api")
	token := team.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"default"}, NoParent: true}).(*conclavev1.LoginResponse).Token
	if _, err := s.Do(s.Request(engine.Write, "sys/namespaces-seal/team", new(conclavev1.EndNamespaceRequest))); !fault.Is(err, fault.Precondition) {
		t.Fatalf("a namespace without shares is sealed for ever: %v", err)
	}
	shares, foreign := s.NamespaceShares("team"), s.NamespaceShares("other")
	if _, err := s.Do(s.Request(engine.Write, "sys/namespaces-shares/team", new(conclavev1.ShareNamespaceRequest))); !fault.Is(err, fault.AlreadyExists) {
		t.Fatalf("there are other shares now: %v", err)
	}
	for range 2 { // once more with the same shares
		s.SealNamespace("team")
		team.ExpectReadError(fault.Sealed)
		api.ExpectReadError(fault.Sealed)
		other.ExpectValue("of other")
		own := team.Request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest))
		own.Certificate, own.Token = nil, token
		if _, err := team.Do(own); !fault.Is(err, fault.Sealed) {
			t.Errorf("a token of a sealed namespace: %v", err)
		}

		before := s.Node.FSM.State().Index()
		if r, err := s.UnsealNamespace("team", shares[2]); err != nil || !r.Sealed || r.Progress != 1 {
			t.Fatalf("the first share: %v, %v", r, err)
		}
		for what, share := range map[string]string{
			"given twice": shares[2], "of the cluster": string(s.Init.Shares[0]), "of a neighbour": foreign[0], "none": "",
			"mistyped": shares[0][:len(shares[0])-1] + "!",
		} {
			if _, err := s.UnsealNamespace("team", share); !fault.Is(err, fault.Invalid) {
				t.Errorf("a share %s: %v", what, err)
			}
		}
		if s.Node.FSM.State().Index() != before {
			t.Error("the state knows of shares")
		}
		if r, err := s.UnsealNamespace("team", shares[0]); err != nil || r.Sealed {
			t.Fatalf("the last share: %v, %v", r, err)
		}
		team.ExpectValue("of team")
		api.ExpectValue("of team/api")
		if _, err := s.UnsealNamespace("team", shares[1]); !fault.Is(err, fault.Precondition) {
			t.Errorf("an open namespace takes a share: %v", err)
		}
	}
	if n := s.Must(engine.Read, "sys/namespaces/team", new(conclavev1.NamespaceRequest)).(*conclavev1.Namespace); n.Sealed || n.Shares != 3 || n.Threshold != 2 {
		t.Errorf("after all: %v", n)
	}
}

// Shares exist only in the answer that hands them out, and nobody knows whether it has arrived. So
// the caller confirms them, before a seal can depend on them.
func TestSharesCountOnceTheyAreConfirmed(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	team := s.NewNamespace("team")
	share := func(in *conclavev1.ShareNamespaceRequest) (*conclavev1.NamespaceShares, error) {
		out, err := s.Do(s.Request(engine.Write, "sys/namespaces-shares/team", in))
		if err != nil {
			return nil, err
		}
		return out.(*conclavev1.NamespaceShares), nil
	}
	if _, err := share(&conclavev1.ShareNamespaceRequest{Confirmation: "e3b0c44298fc1c149afbf4c8996fb924"}); !fault.Is(err, fault.Precondition) {
		t.Errorf("no shares are confirmed: %v", err)
	}
	var made [2]*conclavev1.NamespaceShares
	for i := range made { // the first answer was lost
		var err error
		if made[i], err = share(&conclavev1.ShareNamespaceRequest{Shares: 3, Threshold: 2}); err != nil {
			t.Fatal(err)
		}
		if _, err := s.Do(s.Request(engine.Write, "sys/namespaces-seal/team", new(conclavev1.EndNamespaceRequest))); !fault.Is(err, fault.Precondition) {
			t.Fatalf("a namespace is sealed whose shares may be lost: %v", err)
		}
	}
	if _, err := share(&conclavev1.ShareNamespaceRequest{Confirmation: made[0].Confirmation}); !fault.Is(err, fault.Precondition) {
		t.Errorf("shares are confirmed that others have replaced: %v", err)
	}
	for range 2 { // a repeated confirmation finds its work done
		if _, err := share(&conclavev1.ShareNamespaceRequest{Confirmation: made[1].Confirmation}); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := share(new(conclavev1.ShareNamespaceRequest)); !fault.Is(err, fault.AlreadyExists) {
		t.Errorf("confirmed shares are replaced: %v", err)
	}
	s.SealNamespace("team")
	if _, err := s.UnsealNamespace("team", made[0].Shares[0]); !fault.Is(err, fault.Invalid) {
		t.Errorf("a share that was replaced: %v", err)
	}
	for _, text := range made[1].Shares[1:] {
		if _, err := s.UnsealNamespace("team", text); err != nil {
			t.Fatal(err)
		}
	}
	team.ExpectValue("of team")
}

// The records of a sealed namespace look like those of a deleted one: no key opens them. Only those
// of deleted ones are removed.
func TestSealedNamespaceIsNotSwept(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		empty := s.Node.FSM.State().Len() + 5 // with the fence, the order to forget keys, the register of audit logs, and two receipts for evidence
		team := s.NewNamespace("team")
		api, old := team.NewNamespace("api"), team.NewNamespace("old")
		inner := api.NewNamespace("inner")
		opens, opensAPI := s.NamespaceShares("team"), team.NamespaceShares("api")
		team.SealNamespace("api")
		team.Must(engine.Delete, "sys/namespaces/old", new(conclavev1.EndNamespaceRequest))
		old.ExpectReadError(fault.NotFound)
		s.SealNamespace("team")
		most := s.Node.FSM.State().Len()
		s.NewNamespace("gone")
		s.Must(engine.Delete, "sys/namespaces/gone", new(conclavev1.EndNamespaceRequest))

		defer s.RunJobs()()
		swept := func() error {
			if n := s.Node.FSM.State().Len(); n > most {
				return fault.New(fault.Internal, "%d records remain, and not %d", n, most)
			}
			return nil
		}
		testwait.Eventually(t, swept)
		open := func(at *scenario.Stage, name string, shares []string) {
			t.Helper()
			for _, share := range shares[:2] {
				if _, err := at.UnsealNamespace(name, share); err != nil {
					t.Fatal(err)
				}
			}
		}
		open(s, "team", opens)
		team.ExpectValue("of team")
		api.ExpectReadError(fault.Sealed)
		inner.ExpectReadError(fault.Sealed)
		open(team, "api", opensAPI)
		api.ExpectValue("of team/api")
		inner.ExpectValue("of team/api/inner")

		// A sealed namespace goes with the one above it, and leaves nothing.
		team.SealNamespace("api")
		s.SealNamespace("team")
		s.Must(engine.Delete, "sys/namespaces/team", new(conclavev1.EndNamespaceRequest))
		team.ExpectReadError(fault.NotFound)
		most = empty
		testwait.Eventually(t, swept)
	})
}

// What is made in a namespace while it is being sealed is either in it or refused.
func TestNamespaceIsMadeWhileTheOneAboveIsSealed(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	team := s.NewNamespace("team")
	opens := s.NamespaceShares("team")
	s.Node.BeforeCommit = func() { team.NewNamespace("late") }
	s.SealNamespace("team")
	defer s.RunJobs()()
	v, _ := state.From(s.Node.FSM.State())
	if lost := v.Lost(1); len(lost) > 0 {
		t.Error("the records of a namespace in the sealed one are to be removed")
	}
	for _, share := range opens[:2] {
		if _, err := s.UnsealNamespace("team", share); err != nil {
			t.Fatal(err)
		}
	}
	s.In("team/late").ExpectValue("of team/late")
}

// Watches end, and what has expired meanwhile goes when the namespace is open again.
func TestNothingWorksInASealedNamespace(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		team := s.NewNamespace("team")
		opens := s.NamespaceShares("team")
		brief := &conclavev1.CreateTokenRequest{Policies: []string{"default"}, TtlSeconds: 60, NoParent: true}
		team.Must(engine.Write, "auth/token/create", brief)
		tokens := func() int {
			v, _ := state.From(s.Node.FSM.State())
			in, ok := v.In(s.Must(engine.Read, "sys/namespaces/team", new(conclavev1.NamespaceRequest)).(*conclavev1.Namespace).Id)
			if !ok {
				return -1
			}
			return in.Count("core/tokens/")
		}
		w := &core.Watch{Request: team.Request(engine.Read, "secret/metadata/k", &conclavev1.WatchRequest{Path: "k"})}
		begun, ended := make(chan bool, 1), make(chan error, 1)
		go func() {
			ended <- s.Core.Watch(t.Context(), w, func(*core.Change) error { begun <- true; return nil })
		}()
		<-begun
		if n := tokens(); n != 1 {
			t.Fatalf("there are %d tokens", n)
		}
		s.SealNamespace("team")
		if err := <-ended; !fault.Is(err, fault.Sealed) {
			t.Errorf("the watch ends with %v", err)
		}
		s.Node.Clock = s.Node.Clock.Add(time.Hour)
		defer s.RunJobs()()
		for _, share := range opens[:2] {
			if _, err := s.UnsealNamespace("team", share); err != nil {
				t.Fatal(err)
			}
		}
		testwait.Eventually(t, func() error {
			if n := tokens(); n != 0 {
				return fault.New(fault.Internal, "%d tokens are left", n)
			}
			return nil
		})
		team.ExpectValue("of team")
	})
}

// Opening many records takes time, which only the callers of their namespace spend.
func TestOthersGoOnWhileANamespaceIsUnsealed(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	other, team := s.NewNamespace("other"), s.NewNamespace("team")
	opens := s.NamespaceShares("team")
	root, _ := state.From(s.Node.FSM.State())
	in, _ := root.In(s.Must(engine.Read, "sys/namespaces/team", new(conclavev1.NamespaceRequest)).(*conclavev1.Namespace).Id)
	tx := in.Begin(true)
	for i := range 3000 {
		tx.Put(fmt.Sprint("filler/", i), new(engine.Record))
	}
	if v, err := s.Node.Propose(t.Context(), tx.Txn()); err != nil || !v.Committed() {
		t.Fatal(v, err)
	}
	s.SealNamespace("team")
	for v, _ := state.From(s.Node.FSM.State()); !v.Complete(); v, _ = state.From(s.Node.FSM.State()) {
		s.Node.FSM.Continue()
	}
	for _, share := range opens[:2] {
		if _, err := s.UnsealNamespace("team", share); err != nil {
			t.Fatal(err)
		}
	}
	other.Must(engine.Write, "secret/data/k", scenario.Put("k", "new"))
	other.ExpectValue("new")
	team.ExpectReadError(fault.Unavailable)
	if _, err := s.Do(s.Request(engine.Write, "sys/namespaces-seal/team", new(conclavev1.EndNamespaceRequest))); !fault.Is(err, fault.Unavailable) {
		t.Errorf("a namespace is sealed of which nobody knows yet what is in it: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- s.Core.Run(ctx) }()
	defer func() { cancel(); <-done }()
	testwait.Eventually(t, func() error { _, err := team.Get("k"); return err })
	team.ExpectValue("of team")
	s.SealNamespace("team")
}

func TestSharesAreNotWrapped(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.NewNamespace("team")
	r := s.Request(engine.Write, "sys/namespaces-shares/team", new(conclavev1.ShareNamespaceRequest))
	r.WrapTTL = time.Minute
	if _, err := s.Do(r); !fault.Is(err, fault.Invalid) {
		t.Fatalf("the cluster keeps the shares of a namespace: %v", err)
	}
}
