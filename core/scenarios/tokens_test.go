package scenarios_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestTokensEndWithTheirMakers(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.Policy("maker", `path "auth/token/*" { capabilities = ["update", "sudo"] }`)
		parent := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"maker"}})
		child := s.By(parent.Token).Token(new(conclavev1.CreateTokenRequest))
		grandchild := s.By(child.Token).Token(new(conclavev1.CreateTokenRequest))
		batch := s.By(grandchild.Token).Token(&conclavev1.CreateTokenRequest{Type: "batch"})
		orphan := s.By(parent.Token).Token(&conclavev1.CreateTokenRequest{NoParent: true})
		s.ExpectTokens(true, parent.Token, child.Token, grandchild.Token, batch.Token, orphan.Token)

		s.Must(engine.Write, "auth/token/revoke-accessor", &conclavev1.RevokeTokenRequest{Accessor: parent.Accessor})
		s.ExpectTokens(false, parent.Token, child.Token, grandchild.Token, batch.Token)
		s.ExpectTokens(true, orphan.Token)

		defer s.RunJobs()()
		testwait.Eventually(t, func() error {
			keys := s.Must(engine.List, "auth/token/accessors", new(conclavev1.AccessorsRequest)).(*conclavev1.AccessorsResponse).Keys
			if slices.Contains(keys, child.Accessor) || slices.Contains(keys, grandchild.Accessor) || !slices.Contains(keys, orphan.Accessor) {
				return fmt.Errorf("there are %v", keys)
			}
			return nil
		})
	})
}

// Batch tokens look for the record of their maker, which was removed when no stored token looked
// for it. Where it was left empty, it counted as a parent.
func TestTokensOutliveWhoeverLetsThemGo(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.Policy("maker", `path "auth/token/*" { capabilities = ["update"] }`)
		parent := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"maker"}})
		child := s.By(parent.Token).Token(new(conclavev1.CreateTokenRequest))
		grandchild := s.By(child.Token).Token(new(conclavev1.CreateTokenRequest))
		batch := s.By(parent.Token).Token(&conclavev1.CreateTokenRequest{Type: "batch"})
		s.Must(engine.Write, "auth/token/revoke-orphan", &conclavev1.RevokeTokenRequest{Accessor: parent.Accessor})
		s.ExpectTokens(false, parent.Token)
		s.ExpectTokens(true, child.Token, grandchild.Token, batch.Token)
		for token, orphan := range map[string]bool{child.Token: true, batch.Token: true, grandchild.Token: false} {
			if got := s.Must(engine.Write, "auth/token/lookup", &conclavev1.LookupTokenRequest{Token: token}).(*conclavev1.LookupTokenResponse).Orphan; got != orphan {
				t.Errorf("the token of a maker who has let it go is an orphan: %v, want %v", got, orphan)
			}
		}
		s.Must(engine.Write, "auth/token/revoke", &conclavev1.RevokeTokenRequest{Token: child.Token})
		s.ExpectTokens(false, child.Token, grandchild.Token)

		stop := s.RunJobs()
		testwait.Eventually(t, func() error { // the same sweep would have removed what the batch token looks for
			if keys := s.Must(engine.List, "auth/token/accessors", new(conclavev1.AccessorsRequest)).(*conclavev1.AccessorsResponse).Keys; slices.Contains(keys, grandchild.Accessor) {
				return fmt.Errorf("there are %v", keys)
			}
			return nil
		})
		stop()
		s.ExpectTokens(true, batch.Token)
	})
}

// Each use counts once, whoever reads or writes, and whether the call succeeds or not.
func TestUsesAreExact(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("app", `path "secret/data/*" { capabilities = ["create", "read", "update"] }`)
	s.Must(engine.Write, "secret/data/a", scenario.Put("a", "v"))
	const uses, callers = 40, 16
	token := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, NumUses: uses})
	var done atomic.Int32
	var wg sync.WaitGroup
	for i := range callers {
		wg.Go(func() {
			for {
				var err error
				switch caller := s.By(token.Token); i % 3 {
				case 0:
					_, err = caller.Get("a")
				case 1:
					_, err = caller.Do(caller.Request(engine.Write, "secret/data/"+state.NewID(), scenario.Put("x", "v")))
				default:
					if _, err = caller.Do(caller.Request(engine.Read, "sys/members", new(conclavev1.ListMembersRequest))); fault.Is(err, fault.Denied) {
						err = nil
					} else if err == nil {
						err = errors.New("who may not is not refused")
					}
				}
				if fault.Is(err, fault.Unauthenticated) {
					return
				}
				if err != nil {
					t.Error(err)
					return
				}
				done.Add(1)
			}
		})
	}
	wg.Wait()
	if n := done.Load(); n != uses {
		t.Errorf("a token for %d uses was used %d times", uses, n)
	}
}

func TestLimitedTokensMakeNothingThatOutlivesTheirUses(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("maker", `path "auth/token/*" { capabilities = ["update", "sudo"] }`)
	for _, in := range []*conclavev1.CreateTokenRequest{{Policies: []string{"maker"}, NumUses: 5}, {Policies: []string{"maker"}, Type: "batch"}} {
		caller := s.By(s.Token(in).Token)
		for _, path := range []string{"auth/token/create", "auth/token/create-orphan"} {
			if _, err := caller.Do(caller.Request(engine.Write, path, new(conclavev1.CreateTokenRequest))); !fault.Is(err, fault.Denied) {
				t.Errorf("%s by %v: %v", path, in, err)
			}
		}
	}
	caller := s.By(s.Token(&conclavev1.CreateTokenRequest{NumUses: 2}).Token)
	r := caller.Request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest))
	r.Ops = append(r.Ops, r.Ops[0], r.Ops[0])
	if _, err := caller.Do(r); !fault.Is(err, fault.Denied) {
		t.Errorf("three operations by a token for two: %v", err)
	}
	w := &core.Watch{Request: caller.Request(engine.List, "secret/metadata", new(conclavev1.ListRequest)), Prefix: true}
	if err := s.Core.Watch(t.Context(), w, func(*core.Change) error { return nil }); !fault.Is(err, fault.Denied) {
		t.Errorf("a token for two uses watches: %v", err)
	}
	s.ExpectTokens(true, caller.Bearer, caller.Bearer)
	s.ExpectTokens(false, caller.Bearer)
}

func TestRenewalEndsAtTheLatestMoment(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	start := s.Node.Clock
	in := &conclavev1.CreateTokenRequest{TtlSeconds: 60, ExplicitMaxTtlSeconds: 150}
	token := s.Token(in)
	caller := s.By(token.Token)
	for _, at := range []time.Duration{50, 100, 149} {
		s.Node.Clock = start.Add(at * time.Second)
		out := caller.Must(engine.Write, "auth/token/renew-self", &conclavev1.RenewTokenRequest{IncrementSeconds: 1 << 40}).(*conclavev1.LoginResponse)
		if left := start.Unix() + 150 - s.Node.Clock.Unix(); out.TtlSeconds > uint64(left) {
			t.Errorf("after %d s it lives another %d s", at, out.TtlSeconds)
		}
	}
	end, renewed := time.Unix(start.Unix()+150, 0), 0
	random, rounds := rand.New(rand.NewPCG(testsize.Seed(t), 0)), testsize.Rounds(10_000, 1000)
	for range rounds { // around the last moment, as clocks of nodes may see it
		s.Node.Clock = end.Add(time.Duration(random.IntN(2000)-1000) * time.Microsecond)
		_, err := caller.Do(caller.Request(engine.Write, "auth/token/renew-self", new(conclavev1.RenewTokenRequest)))
		if over := !s.Node.Clock.Before(end); over && !fault.Is(err, fault.Unauthenticated) || !over && err != nil {
			t.Fatalf("%v after the end: %v", s.Node.Clock.Sub(end), err)
		}
		if err == nil {
			renewed++
		}
	}
	if renewed < rounds*4/10 || renewed > rounds*6/10 {
		t.Errorf("%d of %d renewals were in time", renewed, rounds)
	}
	s.Node.Clock = start.Add(151 * time.Second)
	s.ExpectTokens(false, token.Token)
	if _, err := s.Do(s.Request(engine.Write, "auth/token/renew-accessor", &conclavev1.RenewTokenRequest{Accessor: token.Accessor})); !fault.Is(err, fault.NotFound) {
		t.Errorf("a token is renewed after its end: %v", err)
	}

	s.Node.Clock = start
	periodic := s.Token(&conclavev1.CreateTokenRequest{PeriodSeconds: 3600})
	for range 2000 {
		s.Node.Clock = s.Node.Clock.Add(59 * time.Minute)
		s.By(periodic.Token).Must(engine.Write, "auth/token/renew-self", new(conclavev1.RenewTokenRequest))
	}
	s.Node.Clock = s.Node.Clock.Add(61 * time.Minute)
	s.ExpectTokens(false, periodic.Token)
}

func TestNobodyGivesWhatTheyDoNotHave(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("maker", `path "auth/token/create*" { capabilities = ["update"] }`)
	s.Policy("a", `path "secret/data/a" { capabilities = ["read"] }`)
	maker := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"maker", "a"}}).Token)
	role := func(name string, r *conclavev1.TokenRole) { s.Must(engine.Write, "auth/token/roles/"+name, r) }
	role("b-only", &conclavev1.TokenRole{AllowedPolicies: []string{"b"}})
	role("b-like", &conclavev1.TokenRole{AllowedPoliciesGlob: []string{"b*"}, DisallowedPolicies: []string{"bad"}})
	role("not-a", &conclavev1.TokenRole{DisallowedPolicies: []string{"a"}})
	for _, tt := range []struct {
		role     string
		policies []string
		want     string // the policies, or the kind of error
	}{
		{"", nil, "a default maker"},
		{"", []string{"a"}, "a default"},
		{"", []string{"b"}, "denied"},
		{"", []string{"root"}, "denied"},
		{"b-only", nil, "b default"},
		{"b-only", []string{"a"}, "invalid"},
		{"b-only", []string{"root"}, "denied"},
		{"b-like", []string{"b2"}, "b2 default"},
		{"b-like", []string{"bad"}, "invalid"},
		{"b-like", nil, "default"},
		{"not-a", nil, "default maker"},
		{"not-a", []string{"a"}, "invalid"},
		{"not-a", []string{"b"}, "denied"},
		{"none", nil, "not_found"},
	} {
		path := strings.TrimSuffix("auth/token/create/"+tt.role, "/")
		out, err := maker.Do(maker.Request(engine.Write, path, &conclavev1.CreateTokenRequest{Policies: tt.policies}))
		got := fault.KindOf(err).String()
		if err == nil {
			got = strings.Join(out.(*conclavev1.LoginResponse).Policies, " ")
		}
		if got != tt.want {
			t.Errorf("role %q with %v: %s, %v; want %s", tt.role, tt.policies, got, err, tt.want)
		}
	}
	for _, in := range []*conclavev1.CreateTokenRequest{{NoParent: true}, {PeriodSeconds: 60}} {
		if _, err := maker.Do(maker.Request(engine.Write, "auth/token/create", in)); !fault.Is(err, fault.Denied) {
			t.Errorf("%v without sudo: %v", in, err)
		}
	}
	if _, err := s.Do(s.Request(engine.Write, "auth/token/roles/x", &conclavev1.TokenRole{AllowedPolicies: []string{"root"}})); !fault.Is(err, fault.Invalid) {
		t.Errorf("a role gives root: %v", err)
	}
}

// A token does no more than its maker's, neither from elsewhere nor by the lack of a policy that
// forbids. Names of policies were compared, and not what the new token could do.
func TestNewTokensAreConfined(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Policy("maker", `path "auth/token/create*" { capabilities = ["update"] }`)
	s.Policy("wide", `path "secret/data/*" { capabilities = ["read"] }`)
	s.Policy("own", `path "secret/data/{{identity.entity.name}}/*" { capabilities = ["read"] }`)
	s.Policy("no-b", `path "secret/data/b/*" { capabilities = ["deny"] }`)
	s.Policy("no-c", `path "secret/data/c/*" { capabilities = ["deny"] }`)
	s.Op(engine.Write, "auth/token/roles/free", `{"allowed_policies": "wide"}`)
	_, id := s.Login("staff", `{"name": "alice"}`)
	s.Op(engine.Write, "identity/entity/id/"+id, `{"policies": "no-c"}`)
	alice, _ := s.Login("staff", `{"name": "alice", "policies": "maker,wide,own,no-b"}`)
	for _, tt := range []struct {
		path, input string
		ok          bool
	}{
		{"create", `{}`, true},
		{"create", `{"policies": "wide,no-b"}`, true},
		{"create", `{"policies": "maker"}`, true},
		{"create", `{"policies": "wide"}`, false},
		{"create", `{"policies": "own"}`, false},
		{"create", `{"policies": "wide", "type": "batch"}`, false},
		{"create-orphan", `{"policies": "wide,no-b"}`, false},
		{"create-orphan", `{"policies": "maker"}`, true},
		{"create/free", `{"policies": "wide"}`, true},
	} {
		if _, err := s.As(alice, engine.Write, "auth/token/"+tt.path, tt.input); tt.ok != (err == nil) || !tt.ok && !fault.Is(err, fault.Denied) {
			t.Errorf("%s %s: %v", tt.path, tt.input, err)
		}
	}

	bound := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"maker"}, BoundCidrs: []string{"10.0.0.0/8", "fd00::/16"}}).Token)
	for _, tt := range []struct {
		asked []string
		want  string // the networks, or the kind of error
	}{
		{nil, "10.0.0.0/8 fd00::/16"},
		{[]string{"10.2.0.0/16"}, "10.2.0.0/16"},
		{[]string{"10.2.0.0/16", "0.0.0.0/0"}, "denied"},
		{[]string{"11.0.0.0/8"}, "denied"},
		{[]string{"::ffff:10.2.0.0/112"}, "denied"},
		{[]string{"10"}, "invalid"},
	} {
		r := bound.Request(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{BoundCidrs: tt.asked})
		r.Remote = "10.1.2.3:4"
		out, err := s.Do(r)
		got := fault.KindOf(err).String()
		if err == nil {
			made := s.Must(engine.Write, "auth/token/lookup", &conclavev1.LookupTokenRequest{Token: out.(*conclavev1.LoginResponse).Token})
			got = strings.Join(made.(*conclavev1.LookupTokenResponse).BoundCidrs, " ")
		}
		if got != tt.want {
			t.Errorf("networks %v: %s, %v; want %s", tt.asked, got, err, tt.want)
		}
	}
}

func TestRolesTakeNoPatternThatFitsNothing(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for glob, ok := range map[string]bool{"*": true, "prod-*": true, "*-prod": true, "a*.b": true, "Prod-*": true, "prod *": false, "../*": false} {
		for _, field := range []string{"allowed_policies_glob", "disallowed_policies_glob"} {
			if _, err := s.As("", engine.Write, "auth/token/roles/x", fmt.Sprintf(`{%q: [%q]}`, field, glob)); ok != (err == nil) {
				t.Errorf("%s %q: %v", field, glob, err)
			}
		}
	}
}

// Names of policies are stored in small letters, and patterns were taken as written.
func TestPatternsOfPoliciesHoldInAnyCase(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "auth/token/roles/x", `{"allowed_policies_glob": "*", "disallowed_policies_glob": "Prod-*"}`)
	for _, name := range []string{"prod-db", "Prod-db", "PROD-DB"} {
		if _, err := s.As("", engine.Write, "auth/token/create/x", fmt.Sprintf(`{"policies": %q}`, name)); !fault.Is(err, fault.Invalid) {
			t.Errorf("the role gives %s: %v", name, err)
		}
	}
}

func TestTokensEndWithTheirRole(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	role := &conclavev1.TokenRole{Orphan: true}
	s.Must(engine.Write, "auth/token/roles/ci", role)
	var tokens []string
	for _, kind := range []string{"service", "batch"} {
		out := s.Must(engine.Write, "auth/token/create/ci", &conclavev1.CreateTokenRequest{Type: kind, Policies: []string{"default"}}).(*conclavev1.LoginResponse)
		tokens = append(tokens, out.Token)
	}
	s.Must(engine.Write, "auth/token/roles/ci", &conclavev1.TokenRole{TokenNumUses: 9})
	s.ExpectTokens(true, tokens...)
	s.Must(engine.Delete, "auth/token/roles/ci", new(conclavev1.TokenRoleRequest))
	s.ExpectTokens(false, tokens...)
	s.Must(engine.Write, "auth/token/roles/ci", role)
	s.ExpectTokens(false, tokens...)
	later := s.Must(engine.Write, "auth/token/create/ci", &conclavev1.CreateTokenRequest{Policies: []string{"default"}}).(*conclavev1.LoginResponse)
	s.ExpectTokens(true, later.Token)
	s.Must(engine.Write, "sys/leases/revoke-prefix/auth/token/roles/ci", new(conclavev1.RevokeByOriginRequest))
	s.ExpectTokens(false, later.Token)
}

func TestBoundTokensWorkNowhereElse(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	here := netip.MustParsePrefix("10.1.0.0/16")
	token := s.Token(&conclavev1.CreateTokenRequest{BoundCidrs: []string{here.String()}})
	for remote, want := range map[string]fault.Kind{"10.1.2.3:5": fault.Internal, "10.2.2.3:5": fault.Denied, "": fault.Denied, "[::ffff:10.1.2.3]:5": fault.Internal} {
		r := s.By(token.Token).Request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest))
		r.Remote = remote
		if _, err := s.Do(r); (err != nil || want != fault.Internal) && !fault.Is(err, want) {
			t.Errorf("from %q: %v", remote, err)
		}
	}
}

// A child that is made while its parent is revoked must not live on.
func TestChildrenOfARevokedTokenDie(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
	made, rounds := 0, testsize.Rounds(3000, 100)
	for i := range rounds {
		parent := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"maker"}})
		var child proto.Message
		var wg sync.WaitGroup
		wg.Go(func() {
			caller, err := s.By(parent.Token), error(nil)
			if child, err = caller.Do(caller.Request(engine.Write, "auth/token/create", new(conclavev1.CreateTokenRequest))); err != nil && !fault.Is(err, fault.Unauthenticated) {
				t.Error(err)
			}
		})
		wg.Go(func() {
			if i%2 == 0 {
				s.Must(engine.Write, "auth/token/revoke-accessor", &conclavev1.RevokeTokenRequest{Accessor: parent.Accessor})
			} else if _, err := s.Do(s.By(parent.Token).Request(engine.Write, "auth/token/revoke-self", new(conclavev1.RevokeTokenRequest))); err != nil {
				t.Error(err)
			}
		})
		wg.Wait()
		if child != nil {
			made++
			s.ExpectTokens(false, child.(*conclavev1.LoginResponse).Token)
		}
	}
	t.Logf("%d of %d children were made in time", made, rounds)
}

func TestExplanationOfATokensEnd(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, tt := range []struct {
		in   *conclavev1.CreateTokenRequest
		want []string
	}{
		{&conclavev1.CreateTokenRequest{TtlSeconds: 60}, []string{"expires in 1m unless it is renewed", "32d at the latest", "is revoked with the certificate"}},
		{&conclavev1.CreateTokenRequest{TtlSeconds: 60, Renewable: proto.Bool(false), NoParent: true}, []string{"cannot be renewed"}},
		{&conclavev1.CreateTokenRequest{PeriodSeconds: 60, NumUses: 5}, []string{"resets its TTL to 1m", "is revoked after its last use"}},
		{&conclavev1.CreateTokenRequest{Type: "batch", TtlSeconds: 60, Policies: []string{"default"}}, []string{"cannot be renewed", "is revoked with the certificate"}},
	} {
		got, err := s.By(s.Token(tt.in).Token).Lookup()
		if err != nil {
			t.Fatal(err)
		}
		for _, want := range tt.want {
			if !strings.Contains(got.End, want) {
				t.Errorf("%v: %q does not say %q", tt.in, got.End, want)
			}
		}
	}
	if _, err := s.Lookup(); err == nil || errors.Is(err, nil) {
		t.Error("a certificate has a token")
	}
}

// To make a secret and to change one are two rights, and a denial tells nobody else whether there
// is one.
func TestCreatingAndUpdatingAreTwoRights(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/old", scenario.Put("old", "v"))
	for _, tt := range []struct{ can, old, new string }{
		{"create", "denied", ""}, {"update", "", "denied"}, {"create, update", "", ""}, {"read", "denied", "denied"},
	} {
		s.Policy("writer", `path "secret/data/*" { capabilities = ["`+strings.ReplaceAll(tt.can, ", ", `", "`)+`"] }`)
		caller := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"writer"}, NoDefaultPolicy: true}).Token)
		said := map[string]string{}
		for name, want := range map[string]string{"old": tt.old, state.NewID(): tt.new} {
			_, err := caller.Do(caller.Request(engine.Write, "secret/data/"+name, scenario.Put(name, "w")))
			if got := fault.KindOf(err).String(); err == nil && want != "" || err != nil && got != want {
				t.Errorf("who can %s writes %s: %v", tt.can, name, err)
			}
			if err != nil {
				said[strings.ReplaceAll(err.Error(), name, "NAME")] = name
			}
		}
		if tt.can == "read" && len(said) != 1 {
			t.Errorf("a denial tells what exists: %v", said)
		}
	}
}

// A caller from above a namespace looks after their own token from there, too. The record is where
// the token is, and was looked for where the call is.
func TestOwnTokenInAnotherNamespace(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "sys/namespaces/team", new(conclavev1.CreateNamespaceRequest))
	s.Policy("below", `path "team/auth/token/*" { capabilities = ["read", "update"] }`)
	for _, in := range []*conclavev1.CreateTokenRequest{{Policies: []string{"below"}}, {Policies: []string{"below"}, NumUses: 9}, {Policies: []string{"below"}, Type: "batch"}} {
		token := s.Token(in)
		below := s.By(token.Token)
		below.Namespace = "team"
		if got, err := below.Lookup(); err != nil || got.Accessor != token.Accessor {
			t.Errorf("%v: lookup: %v, %v", in, got, err)
		}
		if in.Type == "batch" {
			continue
		}
		below.Must(engine.Write, "auth/token/renew-self", new(conclavev1.RenewTokenRequest))
		below.Must(engine.Write, "auth/token/revoke-self", new(conclavev1.RevokeTokenRequest))
		s.ExpectTokens(false, token.Token)
	}
}

// A token that is bound to a certificate of the cluster proved itself by that certificate after it
// was revoked, since only its bytes and dates were looked at.
func TestTokenEndsWithTheRevocationOfItsCertificate(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("app", `path "secret/data/*" { capabilities = ["create", "read"] }`)
	issued := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: "billing", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: scenario.CSR(t),
	}).(*conclavev1.IssueCertificateResponse)
	certificate := scenario.Certificate(t, issued.Certificate)
	sum := sha256.Sum256(certificate.Raw)
	by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, CertificateSha256: sum[:]}).Token)
	by.Operator = certificate
	by.Must(engine.Write, "secret/data/a", scenario.Put("a", "v"))
	s.Node.BeforeCommit = func() {
		s.Must(engine.Delete, "sys/certificates/"+issued.Serial, &conclavev1.RevokeCertificateRequest{Serial: issued.Serial})
	}
	if _, err := by.Do(by.Request(engine.Write, "secret/data/b", scenario.Put("b", "v"))); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("a write that the revocation has overtaken: %v", err)
	}
	if _, err := by.Get("a"); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("a read with a revoked certificate: %v", err)
	}
}

// Limits on the input of a call say nothing of who may use sudo: they were judged again for a call
// without any input.
func TestLimitsLeaveSudo(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("desk", `path "auth/token/create" { capabilities = ["update", "sudo"] required_parameters = ["ttl"] }`)
	desk := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"desk"}}).Token)
	desk.Token(&conclavev1.CreateTokenRequest{Policies: []string{"other"}, TtlSeconds: 60})
	if _, err := desk.Do(desk.Request(engine.Write, "auth/token/create", new(conclavev1.CreateTokenRequest))); !fault.Is(err, fault.Denied) {
		t.Errorf("without the parameter that is required: %v", err)
	}
}

// Who was not to have the policy default made tokens that had it.
func TestDefaultPolicyIsInherited(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
	for _, bare := range []bool{false, true} {
		maker := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"maker"}, NoDefaultPolicy: bare}).Token)
		if got := maker.Token(new(conclavev1.CreateTokenRequest)).Policies; slices.Contains(got, "default") == bare {
			t.Errorf("without the policy default (%t) a token makes one with %q", bare, got)
		}
		_, err := maker.Do(maker.Request(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"default"}}))
		if denied := fault.Is(err, fault.Denied); denied != bare || !bare && err != nil {
			t.Errorf("without the policy default (%t) a token gives it: %v", bare, err)
		}
	}
}
