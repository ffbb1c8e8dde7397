package scenarios_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const day = 24 * time.Hour

func newService(t *testing.T) scenario.Service {
	s := scenario.Service{Stage: scenario.New(t).Unseal()}
	s.Op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	s.Op(engine.Write, "auth/approle/role/ci", `{"role_id": "ci", "bind_secret_id": false, "secret_id_bound_cidrs": "10.0.0.0/8"}`)
	return s
}

// Roles gave ten years where the settings of their auth method show 32 days as the longest time.
func TestTokensLiveWithinTheLimitsOfTheirMethod(t *testing.T) {
	t.Parallel()
	s := newService(t)
	for _, tt := range []struct {
		method, role string
		// first is how long the token lives, and later after renewals for 40 days.
		first, later time.Duration
	}{
		{"0", `"token_ttl": "87600h", "token_max_ttl": "87600h"`, 32 * day, 0},
		{"0", `"token_ttl": "240h", "token_max_ttl": "87600h"`, 10 * day, 0},
		{"0", `"token_period": "87600h"`, 32 * day, 32 * day},
		{"0", `"token_period": "240h"`, 10 * day, 10 * day},
		{"0", `"token_period": "240h", "token_max_ttl": "120h"`, 5 * day, 5 * day},
		{"0", `"token_period": "240h", "token_explicit_max_ttl": "1080h"`, 10 * day, 5 * day},
		{"0", `"token_ttl": "240h", "token_explicit_max_ttl": "1080h"`, 10 * day, 0},
		{"0", ``, 32 * day, 0},
		{"2160h", `"token_ttl": "87600h", "token_max_ttl": "87600h"`, 90 * day, 50 * day},
		{"2160h", `"token_ttl": "240h", "token_max_ttl": "1080h"`, 10 * day, 5 * day},
		{"2160h", `"token_period": "87600h"`, 90 * day, 90 * day},
		{"120h", `"token_ttl": "240h", "token_max_ttl": "87600h"`, 5 * day, 0},
		{"120h", `"token_period": "240h"`, 5 * day, 5 * day},
	} {
		s.Op(engine.Write, "sys/auth/approle/tune", fmt.Sprintf(`{"max_lease_ttl": %q}`, tt.method))
		role := `{"token_ttl": 0, "token_max_ttl": 0, "token_period": 0, "token_explicit_max_ttl": 0}`
		s.Op(engine.Write, "auth/approle/role/ci", role)
		out := s.LoginWithRole("{" + tt.role + "}")
		if first := time.Duration(out.TtlSeconds) * time.Second; first != tt.first {
			t.Errorf("max_lease_ttl %s, role %s: it lives %v, want %v", tt.method, tt.role, first, tt.first)
		}
		if later := s.TTLAfterRenewals(out.Token, 4*day, 40*day); later != tt.later {
			t.Errorf("max_lease_ttl %s, role %s: after 40 days it lives %v, want %v", tt.method, tt.role, later, tt.later)
		}
	}
	s.Op(engine.Write, "auth/token/roles/long", `{"token_period": "87600h", "orphan": true}`)
	s.Op(engine.Write, "auth/token/roles/short", `{"token_period": "24h", "orphan": true}`)
	for _, tt := range []struct {
		path, input  string
		first, later time.Duration
	}{
		{"create-orphan", `{"ttl": "87600h"}`, 32 * day, 0},
		{"create-orphan", `{"ttl": "87600h", "explicit_max_ttl": "87600h"}`, 32 * day, 0},
		{"create-orphan", `{"period": "87600h"}`, 32 * day, 32 * day},
		{"create/long", `{}`, 32 * day, 32 * day},
		{"create/short", `{"period": "240h"}`, day, 0},
	} {
		out := s.Op(engine.Write, "auth/token/"+tt.path, tt.input)
		token := out.Text("token")
		if first := s.TTLAfterRenewals(token, day, 0); first != tt.first {
			t.Errorf("%s %s: it lives %v, want %v", tt.path, tt.input, first, tt.first)
		}
		if later := s.TTLAfterRenewals(token, 4*day, 40*day); later != tt.later {
			t.Errorf("%s %s: after 40 days it lives %v, want %v", tt.path, tt.input, later, tt.later)
		}
	}
}

// The policy default was given to whoever asked: by token roles that leave it out, and by tokens
// that lack it themselves.
func TestNobodyGivesTheDefaultPolicyWithoutHavingIt(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.Policy("maker", `path "auth/token/create*" { capabilities = ["update"] }`)
	without := s.LoginWithRole(`{"token_policies": "maker", "token_no_default_policy": true}`).Token
	with := s.LoginWithRole(`{"token_no_default_policy": false}`).Token
	for name, terms := range map[string]string{
		"plain": `{}`, "none": `{"token_no_default_policy": true}`, "list": `{"allowed_policies": "maker"}`,
		"list-none": `{"allowed_policies": "maker", "token_no_default_policy": true}`, "listed": `{"allowed_policies": "maker,default", "token_no_default_policy": true}`,
	} {
		s.Op(engine.Write, "auth/token/roles/"+name, terms)
	}
	for _, tt := range []struct {
		path, input string
		// with and without are the policies of the new token, by a maker who has the policy default
		// and by one who has not, or the kind of error.
		with, without string
	}{
		{"create", `{}`, "default maker", "maker"},
		{"create", `{"policies": "maker"}`, "default maker", "maker"},
		{"create", `{"policies": "maker", "no_default_policy": true}`, "maker", "maker"},
		{"create", `{"policies": "maker,default"}`, "default maker", "denied"},
		{"create/plain", `{}`, "default maker", "maker"},
		{"create/none", `{}`, "maker", "maker"},
		{"create/none", `{"policies": "maker,default"}`, "invalid", "invalid"},
		{"create/list", `{}`, "default maker", "default maker"},
		{"create/list", `{"policies": "default"}`, "default", "default"},
		{"create/list-none", `{}`, "maker", "maker"},
		{"create/list-none", `{"policies": "maker,default"}`, "invalid", "invalid"},
		{"create/listed", `{"policies": "default"}`, "default", "default"},
		{"create/listed", `{"policies": "maker"}`, "maker", "maker"},
	} {
		for token, want := range map[string]string{with: tt.with, without: tt.without} {
			out, err := s.As(token, engine.Write, "auth/token/"+tt.path, tt.input)
			got := fault.KindOf(err).String()
			if err == nil {
				got = strings.Join(scenario.ListField(out, "policies"), " ")
			}
			if got != want {
				t.Errorf("%s %s by who has default (%t): %s, %v; want %s", tt.path, tt.input, token == with, got, err, want)
			}
		}
	}
}

// Tokens of the first release, which did not know the cluster's own limit, keep the time that they
// have. Renewals add none beyond it.
func TestLongTokensOfTheFirstRelease(t *testing.T) {
	t.Parallel()
	s := newService(t)
	for _, tt := range []struct {
		role   string
		period time.Duration
	}{
		{`{"token_ttl": "2400h", "token_max_ttl": "2400h"}`, 0},
		{`{"token_ttl": 0, "token_max_ttl": 0, "token_period": "2400h"}`, 100 * day},
	} {
		out, made := s.LoginWithRole(tt.role), s.Node.Clock
		if err := s.RewriteToken(out.Accessor, func(r *peerv1.TokenRecord, x *engine.Index) {
			x.Expires = r.Created + int64(100*day/time.Second)
			r.TtlSeconds, r.PeriodSeconds = uint64(100*day/time.Second), uint64(tt.period/time.Second)
			if tt.period == 0 {
				r.Latest = x.Expires
			}
		}); err != nil {
			t.Fatal(err)
		}
		for _, after := range []time.Duration{5 * day, 60 * day, 99 * day} {
			s.Node.Clock = made.Add(after)
			want := 100*day - after
			if tt.period > 0 {
				want = max(want, 32*day)
			}
			answer, err := s.As(out.Token, engine.Write, "auth/token/renew-self", "{}")
			got, _ := s.By(out.Token).Lookup()
			if left := time.Duration(got.GetTtlSeconds()) * time.Second; err != nil || left != want {
				t.Errorf("%s: after %v it lives another %v, %v, %v; want %v", tt.role, after, left, answer, err, want)
			}
			if periodic := got.GetLatest() == nil; periodic != (tt.period > 0) {
				t.Errorf("%s: after %v it can be renewed for ever: %t", tt.role, after, periodic)
			}
		}
		s.Node.Clock = made
	}
}
