package scenarios_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestQuotas(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "v"))
	s.Must(engine.Write, "secret/data/busy/app", scenario.Put("busy/app", "v"))
	s.Must(engine.Write, "sys/policies/acl/all", &conclavev1.WritePolicyRequest{Policy: `path "secret/*" { capabilities = ["read"] }`})
	limit := func(name, path, group string, rate float64) {
		s.Must(engine.Write, "sys/quotas/rate-limit/"+name, &conclavev1.RateLimitQuota{Path: path, Rate: rate, Interval: 3600, GroupBy: group})
	}
	caller := func() func(path string) func() error {
		by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"all"}}).Token)
		return func(path string) func() error {
			return func() error { _, err := by.Get(path); return err }
		}
	}
	limit("all", "", "", 5)
	limit("busy", "secret/data/busy/", "none", 8)
	one, other := caller(), caller()
	for _, c := range []struct {
		what      string
		read      func() error
		asks, may int
	}{
		{"a caller", one("app"), 10, 5},
		{"another has a budget of their own", other("app"), 3, 3},
		{"the longer path counts", one("busy/app"), 3, 3},
		{"all share this one", other("busy/app"), 10, 5},
		{"the rest of the other's", other("app"), 10, 2},
	} {
		if n := scenario.CountAdmitted(t, c.asks, c.read); n != c.may {
			t.Errorf("%s: %d of %d requests have passed, not %d", c.what, n, c.asks, c.may)
		}
	}
	// Who has nothing left and may change quotas must not be kept out.
	if n := scenario.CountAdmitted(t, 10, func() error { _, err := s.Get("app"); return err }); n == 10 {
		t.Fatal("the operator has no limit")
	}
	s.Must(engine.Delete, "sys/quotas/rate-limit/all", &conclavev1.QuotaRequest{})
	if n := scenario.CountAdmitted(t, 10, one("app")); n != 10 {
		t.Errorf("a deleted quota lets %d of 10 pass", n)
	}
	if !strings.Contains(s.AuditText(), `"decision":"limited","error":"exhausted"`) {
		t.Error("refusals are not on record")
	}
}

// TestTenantKeepsToTheLimitAboveIt writes a looser quota inside than outside. Whoever may change
// some quota was free of all.
func TestTenantKeepsToTheLimitAboveIt(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "sys/namespaces/team", &conclavev1.CreateNamespaceRequest{})
	team := *s
	team.Namespace = "team"
	team.Must(engine.Write, "sys/mounts/secret", &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: "secret", Type: "kv"}})
	team.Must(engine.Write, "secret/data/k", scenario.Put("k", "v"))
	team.Must(engine.Write, "sys/quotas/rate-limit/own", &conclavev1.RateLimitQuota{Rate: 1000})
	team.Policy("quotas", `path "sys/quotas/*" { capabilities = ["create", "update"] }`)
	inside := team.By(team.Token(&conclavev1.CreateTokenRequest{Policies: []string{"quotas"}, NoParent: true}).Token)
	s.Must(engine.Write, "sys/quotas/rate-limit/team", &conclavev1.RateLimitQuota{Path: "team", Rate: 4, Interval: 3600, GroupBy: "none"})
	if n := scenario.CountAdmitted(t, 10, func() error { _, err := team.Get("k"); return err }); n != 4 {
		t.Errorf("%d of 10 requests have passed, not 4", n)
	}
	// Who may write the quotas inside is free of those alone.
	write := func(by *scenario.Stage) func() error {
		return func() error {
			_, err := by.Do(by.Request(engine.Write, "sys/quotas/rate-limit/own", &conclavev1.RateLimitQuota{Rate: 1, Interval: 3600}))
			return err
		}
	}
	if n := scenario.CountAdmitted(t, 3, write(inside)); n != 0 {
		t.Errorf("%d of 3 requests have passed, and the limit outside is used up", n)
	}
	s.Must(engine.Delete, "sys/quotas/rate-limit/team", new(conclavev1.QuotaRequest))
	if n := scenario.CountAdmitted(t, 3, write(inside)) + scenario.CountAdmitted(t, 3, write(&team)); n != 6 {
		t.Errorf("%d of 6 changes of a quota have passed, and it keeps out who may change it", n)
	}
}

// TestNobodyEvadesAQuota asks for what costs the same budget in other ways. The first path of a
// batch paid for all of it or freed it, and each spelling of a name and each token that a token or
// certificate made had a budget of its own.
func TestNobodyEvadesAQuota(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, userpass.WeakEngine()).Unseal()
	s.Must(engine.Write, "sys/auth/people", &conclavev1.EnableAuthMethodRequest{Type: "userpass"})
	s.Must(engine.Write, "secret/data/dear", scenario.Put("dear", "v"))
	s.Must(engine.Write, "secret/data/cheap", scenario.Put("cheap", "v"))
	s.Policy("all", `path "secret/*" { capabilities = ["read"] } path "auth/token/create" { capabilities = ["update"] }`)
	limit := func(name, path, group string) {
		s.Must(engine.Write, "sys/quotas/rate-limit/"+name, &conclavev1.RateLimitQuota{Path: path, Rate: 2, Interval: 3600, GroupBy: group})
	}
	spellings := []string{"alice", "Alice", "ａｌｉｃｅ"}
	for _, tt := range []struct {
		name, quota, path string
		ask               func() error
	}{
		{"as the second of a batch", "dear", "secret/data/dear", func() error {
			r := s.Request(engine.Read, "secret/data/cheap", &conclavev1.GetRequest{Path: "cheap"})
			r.Ops = append(r.Ops, core.Op{Verb: engine.Read, Path: "secret/data/dear", Input: &conclavev1.GetRequest{Path: "dear"}})
			_, err := s.Do(r)
			return err
		}},
		{"with other spellings of a name", "alice", "auth/people/login/alice", func() error {
			r := s.Request(engine.Write, "auth/people/login/"+spellings[0], &conclavev1.UserpassLoginRequest{Password: "p"})
			r.Certificate, spellings = nil, spellings[1:]
			if _, err := s.Do(r); !fault.Is(err, fault.Unauthenticated) {
				return err
			}
			return nil
		}},
	} {
		limit(tt.quota, tt.path, "none")
		if n := scenario.CountAdmitted(t, 3, tt.ask); n != 2 {
			t.Errorf("%s: %d of 3 requests have passed, not 2", tt.name, n)
		}
	}

	first := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"all"}}).Token)
	second := s.By(first.Token(new(conclavev1.CreateTokenRequest)).Token)
	third := s.By(second.Token(new(conclavev1.CreateTokenRequest)).Token)
	s.Must(engine.Delete, "sys/quotas/rate-limit/dear", new(conclavev1.QuotaRequest))
	limit("secret", "secret", "")
	// A look at quotas is free for who may change them, so that they can, and so was all that came
	// in a batch with it.
	s.Policy("looks", `path "secret/*" { capabilities = ["read"] } path "sys/quotas/*" { capabilities = ["read"] }`)
	looks, got := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"looks"}}).Token), 0
	for range 5 {
		r := looks.Request(engine.Read, "sys/quotas/data/x", &conclavev1.GetRequest{Path: "x"})
		r.Ops = append(r.Ops, core.Op{Verb: engine.Read, Path: "secret/data/dear", Input: &conclavev1.GetRequest{Path: "dear"}})
		if results, _, err := s.Core.Do(t.Context(), r); err == nil && results[1].Err == nil {
			got++
		}
	}
	if got != 2 {
		t.Errorf("behind a look at quotas: %d of 5 requests have passed, not 2", got)
	}
	read := func(by *scenario.Stage) int {
		return scenario.CountAdmitted(t, 1, func() error { _, err := by.Get("dear"); return err })
	}
	if n := read(first) + read(second) + read(third); n != 2 {
		t.Errorf("with tokens that make each other: %d of 3 requests have passed, not 2", n)
	}
	out := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: "billing", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: scenario.CSR(t), Policies: []string{"all"},
	}).(*conclavev1.IssueCertificateResponse)
	billing := *s
	billing.Operator = scenario.Certificate(t, out.Certificate)
	n := read(&billing)
	for range 3 {
		n += read(s.By(billing.Token(new(conclavev1.CreateTokenRequest)).Token))
	}
	if n != 2 {
		t.Errorf("with a certificate and tokens that it makes: %d of 4 requests have passed, not 2", n)
	}
}

func TestGuessesOfTokensAreLimited(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "sys/quotas/rate-limit/default", &conclavev1.RateLimitQuota{Rate: 1000, SecondaryRate: 3, Interval: 3600})
	guess := func(remote string) error {
		r := s.Request(engine.Read, "secret/data/app", &conclavev1.GetRequest{Path: "app"})
		r.Certificate, r.Token, r.Remote = nil, "cvs_guess", remote
		_, err := s.Do(r)
		return err
	}
	for _, from := range [][]string{ // of IPv6 somebody has a whole network
		{"192.0.2.1:1", "192.0.2.1:2", "192.0.2.1:3", "192.0.2.1:4", "192.0.2.2:1"},
		{"[2001:db8::1]:1", "[2001:db8::2]:1", "[2001:db8::ffff:0:0:1]:1", "[2001:db8::3]:1", "[2001:db8:0:1::1]:1"},
	} {
		for i, want := range []fault.Kind{fault.Unauthenticated, fault.Unauthenticated, fault.Unauthenticated, fault.Exhausted, fault.Unauthenticated} {
			if err := guess(from[i]); !fault.Is(err, want) {
				t.Errorf("guess %d, from %s: %v", i+1, from[i], err)
			}
		}
	}
}

func TestTokensAreCounted(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "sys/quotas/config", &conclavev1.QuotaConfig{MaxTokens: 3}) // the root token is one
	make := func() error {
		_, err := s.Do(s.Request(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{}))
		return err
	}
	for range 2 {
		if err := make(); err != nil {
			t.Fatal(err)
		}
	}
	if err := make(); !fault.Is(err, fault.Exhausted) {
		t.Fatalf("one token too many: %v", err)
	}
}

func TestBadQuotasAreRefused(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for input, names := range map[string]string{
		`{}`: "rate", `{"rate": -1}`: "rate", `{"rate": 1, "group_by": "role"}`: "group_by", `{"rate": 1, "path": "a//b"}`: "path", `{"rate": 1, "interval": "25h"}`: "interval",
		// What would have limited less than it says.
		`{"rate": 9, "role": "ci", "path": "auth/approle"}`:    "role",
		`{"rate": 9, "burst": 1}`:                              "burst",
		`{"rate": 9, "secondary_rate": 1, "group_by": "ip"}`:   "secondary_rate",
		`{"rate": 9, "secondary_rate": 1, "group_by": "none"}`: "secondary_rate",
		`{"rate": 9, "path": "secret/data/app*"}`:              "path",
		`{"rate": 9, "path": "secret/+/app"}`:                  "path",
		`{"rate": 9, "path": "*/app"}`:                         "path",
	} {
		if _, err := s.WriteAsVault("sys/quotas/rate-limit/x", input); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), names) {
			t.Errorf("%s: %v", input, err)
		}
	}
	if _, err := s.As("", engine.Read, "sys/quotas/rate-limit/x", ""); !fault.Is(err, fault.NotFound) {
		t.Errorf("one of them is there: %v", err)
	}
}

// Whoever changed one of Vault's settings beside it, as its documentation does, lifted the limit.
func TestOtherSettingsLeaveTheLimitOfTokens(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for input, want := range map[string]string{
		`{"enable_rate_limit_audit_logging": true}`: "5", `{}`: "5", `{"max_tokens": 7}`: "7", `{"max_tokens": 0}`: "2000000",
	} {
		s.Op(engine.Write, "sys/quotas/config", `{"max_tokens": 5}`)
		if _, err := s.WriteAsVault("sys/quotas/config", input); err != nil {
			t.Fatalf("%s: %v", input, err)
		}
		if got := fmt.Sprint(s.Must(engine.Read, "sys/quotas/config", new(conclavev1.CallRequest)).(*conclavev1.QuotaConfig).MaxTokens); got != want {
			t.Errorf("after %s max_tokens is %s, not %s", input, got, want)
		}
	}
}

// TestTopTalkers runs the node's own round.
func TestTopTalkers(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Run()
	for range 20 {
		_, _ = s.Get("app")
	}
	testwait.Eventually(t, func() error {
		top := s.Must(engine.Read, "sys/quotas/top", &conclavev1.QuotaRequest{}).(*conclavev1.TopTalkers)
		if len(top.Talkers) == 0 || top.Talkers[0].Name != "first-operator" || top.Talkers[0].Requests < 20 {
			return fault.New(fault.Internal, "who makes all requests is not at the top: %v", top)
		}
		return nil
	})
}
