package core_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

func (s *stage) in(namespace string) *stage {
	n := *s
	n.Namespace = namespace
	return &n
}

// tenant makes a namespace with a secret that tells where it is.
func (s *stage) tenant(name string) *stage {
	s.must(engine.Write, "sys/namespaces/"+name, new(conclavev1.CreateNamespaceRequest))
	n := s.in(strings.TrimPrefix(s.Namespace+"/"+name, "/"))
	n.must(engine.Write, "sys/mounts/secret", &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: "secret", Type: "kv"}})
	n.must(engine.Write, "secret/data/k", put("k", "of "+n.Namespace))
	return n
}

func (s *stage) shares(namespace string) []string {
	in := &conclavev1.ShareNamespaceRequest{Shares: 3, Threshold: 2}
	return s.must(engine.Write, "sys/namespaces-shares/"+namespace, in).(*conclavev1.NamespaceShares).Shares
}

func (s *stage) seal(namespace string) {
	s.Helper()
	if n := s.must(engine.Write, "sys/namespaces-seal/"+namespace, new(conclavev1.EndNamespaceRequest)).(*conclavev1.Namespace); !n.Sealed {
		s.Fatalf("after sealing: %v", n)
	}
}

// share gives one as somebody whom nobody knows.
func (s *stage) share(namespace, text string) (*conclavev1.UnsealNamespaceResponse, error) {
	r := s.request(engine.Write, "sys/namespaces-unseal/"+namespace, &conclavev1.UnsealNamespaceRequest{Share: text})
	r.Certificate, r.Token = nil, ""
	out, err := s.do(r)
	if err != nil {
		return nil, err
	}
	return out.(*conclavev1.UnsealNamespaceResponse), nil
}

func (s *stage) holds(want string) {
	s.Helper()
	if got, err := s.get("k"); err != nil || got != want {
		s.Errorf("%s holds %q, %v; want %q", s.Namespace, got, err, want)
	}
}

func (s *stage) refuses(kind fault.Kind) {
	s.Helper()
	if got, err := s.get("k"); !fault.Is(err, kind) {
		s.Errorf("%s answers %q, %v; want %v", s.Namespace, got, err, kind)
	}
}

func TestNamespaceIsOpenedByItsHolders(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	other, team := s.tenant("other"), s.tenant("team")
	api := team.tenant("api")
	token := team.must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"default"}, NoParent: true}).(*conclavev1.LoginResponse).Token
	if _, err := s.do(s.request(engine.Write, "sys/namespaces-seal/team", new(conclavev1.EndNamespaceRequest))); !fault.Is(err, fault.Precondition) {
		t.Fatalf("a namespace without shares is sealed for ever: %v", err)
	}
	shares, foreign := s.shares("team"), s.shares("other")
	if _, err := s.do(s.request(engine.Write, "sys/namespaces-shares/team", new(conclavev1.ShareNamespaceRequest))); !fault.Is(err, fault.AlreadyExists) {
		t.Fatalf("there are other shares now: %v", err)
	}
	for range 2 { // once more with the same shares
		s.seal("team")
		team.refuses(fault.Sealed)
		api.refuses(fault.Sealed)
		other.holds("of other")
		own := team.request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest))
		own.Certificate, own.Token = nil, token
		if _, err := team.do(own); !fault.Is(err, fault.Sealed) {
			t.Errorf("a token of a sealed namespace: %v", err)
		}

		before := s.node.fsm.State().Index()
		if r, err := s.share("team", shares[2]); err != nil || !r.Sealed || r.Progress != 1 {
			t.Fatalf("the first share: %v, %v", r, err)
		}
		for what, share := range map[string]string{
			"given twice": shares[2], "of the cluster": string(s.init.Shares[0]), "of a neighbour": foreign[0], "none": "",
			"mistyped": shares[0][:len(shares[0])-1] + "!",
		} {
			if _, err := s.share("team", share); !fault.Is(err, fault.Invalid) {
				t.Errorf("a share %s: %v", what, err)
			}
		}
		if s.node.fsm.State().Index() != before {
			t.Error("the state knows of shares")
		}
		if r, err := s.share("team", shares[0]); err != nil || r.Sealed {
			t.Fatalf("the last share: %v, %v", r, err)
		}
		team.holds("of team")
		api.holds("of team/api")
		if _, err := s.share("team", shares[1]); !fault.Is(err, fault.Precondition) {
			t.Errorf("an open namespace takes a share: %v", err)
		}
	}
	if n := s.must(engine.Read, "sys/namespaces/team", new(conclavev1.NamespaceRequest)).(*conclavev1.Namespace); n.Sealed || n.Shares != 3 || n.Threshold != 2 {
		t.Errorf("after all: %v", n)
	}
}

// Shares exist only in the answer that hands them out, and nobody knows whether it has arrived. So
// whoever asks for that confirms them, before a seal can depend on them.
func TestSharesCountOnceTheyAreConfirmed(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	team := s.tenant("team")
	share := func(in *conclavev1.ShareNamespaceRequest) (*conclavev1.NamespaceShares, error) {
		out, err := s.do(s.request(engine.Write, "sys/namespaces-shares/team", in))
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
		if made[i], err = share(&conclavev1.ShareNamespaceRequest{Shares: 3, Threshold: 2, RequireConfirmation: true}); err != nil {
			t.Fatal(err)
		}
		if _, err := s.do(s.request(engine.Write, "sys/namespaces-seal/team", new(conclavev1.EndNamespaceRequest))); !fault.Is(err, fault.Precondition) {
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
	if _, err := share(&conclavev1.ShareNamespaceRequest{RequireConfirmation: true}); !fault.Is(err, fault.AlreadyExists) {
		t.Errorf("confirmed shares are replaced: %v", err)
	}
	s.seal("team")
	if _, err := s.share("team", made[0].Shares[0]); !fault.Is(err, fault.Invalid) {
		t.Errorf("a share that was replaced: %v", err)
	}
	for _, text := range made[1].Shares[1:] {
		if _, err := s.share("team", text); err != nil {
			t.Fatal(err)
		}
	}
	team.holds("of team")
}

// The records of a sealed namespace look like those of a deleted one: no key opens them. Only those
// of deleted ones are removed.
func TestSealedNamespaceIsNotSwept(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		empty := s.node.fsm.State().Len() + 4 // with the fence, the order to forget keys, and two receipts for evidence
		team := s.tenant("team")
		api, old := team.tenant("api"), team.tenant("old")
		inner := api.tenant("inner")
		opens, opensAPI := s.shares("team"), team.shares("api")
		team.seal("api")
		team.must(engine.Delete, "sys/namespaces/old", new(conclavev1.EndNamespaceRequest))
		old.refuses(fault.NotFound)
		s.seal("team")
		most := s.node.fsm.State().Len()
		s.tenant("gone")
		s.must(engine.Delete, "sys/namespaces/gone", new(conclavev1.EndNamespaceRequest))

		defer s.runJobs()()
		swept := func() error {
			if n := s.node.fsm.State().Len(); n > most {
				return fault.New(fault.Internal, "%d records remain, and not %d", n, most)
			}
			return nil
		}
		testwait.Eventually(t, swept)
		open := func(at *stage, name string, shares []string) {
			t.Helper()
			for _, share := range shares[:2] {
				if _, err := at.share(name, share); err != nil {
					t.Fatal(err)
				}
			}
		}
		open(s, "team", opens)
		team.holds("of team")
		api.refuses(fault.Sealed)
		inner.refuses(fault.Sealed)
		open(team, "api", opensAPI)
		api.holds("of team/api")
		inner.holds("of team/api/inner")

		// A sealed namespace goes with the one above it, and leaves nothing.
		team.seal("api")
		s.seal("team")
		s.must(engine.Delete, "sys/namespaces/team", new(conclavev1.EndNamespaceRequest))
		team.refuses(fault.NotFound)
		most = empty
		testwait.Eventually(t, swept)
	})
}

// What is made in a namespace while it is being sealed is either in it or refused.
func TestNamespaceIsMadeWhileTheOneAboveIsSealed(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	team := s.tenant("team")
	opens := s.shares("team")
	s.node.before = func() { team.tenant("late") }
	s.seal("team")
	defer s.runJobs()()
	v, _ := state.From(s.node.fsm.State())
	if lost := v.Lost(1); len(lost) > 0 {
		t.Error("the records of a namespace in the sealed one are to be removed")
	}
	for _, share := range opens[:2] {
		if _, err := s.share("team", share); err != nil {
			t.Fatal(err)
		}
	}
	s.in("team/late").holds("of team/late")
}

// Watches end, and what has expired meanwhile goes when the namespace is open again.
func TestNothingWorksInASealedNamespace(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		team := s.tenant("team")
		opens := s.shares("team")
		brief := &conclavev1.CreateTokenRequest{Policies: []string{"default"}, TtlSeconds: 60, NoParent: true}
		team.must(engine.Write, "auth/token/create", brief)
		tokens := func() int {
			v, _ := state.From(s.node.fsm.State())
			in, ok := v.In(s.must(engine.Read, "sys/namespaces/team", new(conclavev1.NamespaceRequest)).(*conclavev1.Namespace).Id)
			if !ok {
				return -1
			}
			return in.Count("core/tokens/")
		}
		w := &core.Watch{Request: team.request(engine.Read, "secret/metadata/k", &conclavev1.WatchRequest{Path: "k"})}
		begun, ended := make(chan bool, 1), make(chan error, 1)
		go func() {
			ended <- s.core.Watch(t.Context(), w, func(*core.Change) error { begun <- true; return nil })
		}()
		<-begun
		if n := tokens(); n != 1 {
			t.Fatalf("there are %d tokens", n)
		}
		s.seal("team")
		if err := <-ended; !fault.Is(err, fault.Sealed) {
			t.Errorf("the watch ends with %v", err)
		}
		s.node.clock = s.node.clock.Add(time.Hour)
		defer s.runJobs()()
		for _, share := range opens[:2] {
			if _, err := s.share("team", share); err != nil {
				t.Fatal(err)
			}
		}
		testwait.Eventually(t, func() error {
			if n := tokens(); n != 0 {
				return fault.New(fault.Internal, "%d tokens are left", n)
			}
			return nil
		})
		team.holds("of team")
	})
}

// Opening many records takes time, which only the callers of their namespace spend.
func TestOthersGoOnWhileANamespaceIsUnsealed(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	other, team := s.tenant("other"), s.tenant("team")
	opens := s.shares("team")
	root, _ := state.From(s.node.fsm.State())
	in, _ := root.In(s.must(engine.Read, "sys/namespaces/team", new(conclavev1.NamespaceRequest)).(*conclavev1.Namespace).Id)
	tx := in.Begin(true)
	for i := range 3000 {
		tx.Put(fmt.Sprint("filler/", i), new(engine.Record))
	}
	if v, err := s.node.Propose(t.Context(), tx.Txn()); err != nil || !v.Committed() {
		t.Fatal(v, err)
	}
	s.seal("team")
	for v, _ := state.From(s.node.fsm.State()); !v.Complete(); v, _ = state.From(s.node.fsm.State()) {
		s.node.fsm.Continue()
	}
	for _, share := range opens[:2] {
		if _, err := s.share("team", share); err != nil {
			t.Fatal(err)
		}
	}
	other.must(engine.Write, "secret/data/k", put("k", "new"))
	other.holds("new")
	team.refuses(fault.Unavailable)
	if _, err := s.do(s.request(engine.Write, "sys/namespaces-seal/team", new(conclavev1.EndNamespaceRequest))); !fault.Is(err, fault.Unavailable) {
		t.Errorf("a namespace is sealed of which nobody knows yet what is in it: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- s.core.Run(ctx) }()
	defer func() { cancel(); <-done }()
	testwait.Eventually(t, func() error { _, err := team.get("k"); return err })
	team.holds("of team")
	s.seal("team")
}

func TestSharesAreNotWrapped(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.tenant("team")
	r := s.request(engine.Write, "sys/namespaces-shares/team", new(conclavev1.ShareNamespaceRequest))
	r.WrapTTL = time.Minute
	if _, err := s.do(r); !fault.Is(err, fault.Invalid) {
		t.Fatalf("the cluster keeps the shares of a namespace: %v", err)
	}
}
