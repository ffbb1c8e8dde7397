package core_test

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// by lets the holder of a token, who still has the proof that it came by, call a path.
func (p *proof) by(s *scenario.Stage, token string, verb engine.Verb, path string, in proto.Message) (proto.Message, error) {
	r := p.request()
	r.Token, r.Ops = token, []core.Op{{Verb: verb, Path: path, Input: in}}
	return s.Do(r)
}

// renew returns for how many seconds a token was renewed, and checks that it works on in any case.
func (p *proof) renew(s *scenario.Stage, token string) (seconds uint64, err error) {
	s.Helper()
	out, err := p.by(s, token, engine.Write, "auth/token/renew-self", new(conclavev1.RenewTokenRequest))
	if err == nil {
		seconds = out.(*conclavev1.LoginResponse).TtlSeconds
	}
	if _, err := p.by(s, token, engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest)); err != nil {
		s.Errorf("%s: the token has ended with its renewal: %v", p.engine.Type, err)
	}
	return seconds, err
}

// The terms of a role were read at the login alone, so a token that was renewed in time kept for
// ever what its role had lost.
func TestRenewalsGoByTheRoleOfToday(t *testing.T) {
	t.Parallel()
	s, proofs := gates(t)
	s.Policy("admin", `path "secret/*" { capabilities = ["read"] }`)
	const periodic = `{"token_policies": "admin,dev", "token_period": "24h", "token_ttl": 0, "token_max_ttl": 0, "token_bound_cidrs": ""}`
	for _, p := range proofs {
		role := "auth/" + p.engine.Type + "/" + p.role
		for _, tt := range []struct {
			name, role string
			ttl        uint64 // of the renewed token, 0 if it is not renewed
		}{
			{"nothing has changed", `{}`, 24 * 3600},
			{"the same policies in another form", `{"token_policies": "Dev,default,admin,dev"}`, 24 * 3600},
			{"a policy less", `{"token_policies": "dev"}`, 0},
			{"a policy more", `{"token_policies": "admin,dev,ops"}`, 0},
			{"no policies", `{"token_policies": ""}`, 0},
			{"a shorter period", `{"token_period": "5m"}`, 300},
			{"a time to live in place of the period", `{"token_period": 0, "token_ttl": "10m", "token_max_ttl": "2h"}`, 600},
			{"nearly over by the new longest time", `{"token_period": 0, "token_ttl": "10m", "token_max_ttl": "32m"}`, 120},
			{"over by the new longest time", `{"token_period": 0, "token_ttl": "10m", "token_max_ttl": "20m"}`, 0},
			{"other networks", `{"token_bound_cidrs": "10.0.0.0/16"}`, 0},
		} {
			began := s.Node.Clock
			s.Op(engine.Write, role, periodic)
			out, err := s.Do(p.request())
			if err != nil {
				t.Fatalf("%s: %v", role, fault.Detail(err))
			}
			token, entity := out.(*conclavev1.LoginResponse).Token, out.(*conclavev1.LoginResponse).EntityId
			s.Op(engine.Write, "identity/entity/id/"+entity, `{"policies": "`+strings.ReplaceAll(tt.name, " ", "-")+`"}`) // they count by themselves
			s.Node.Clock = began.Add(30 * time.Minute)
			s.Op(engine.Write, role, tt.role)
			got, err := p.renew(s, token)
			if got != tt.ttl || tt.ttl == 0 && !fault.Is(err, fault.Precondition) {
				t.Errorf("%s, %s: renewed for %d s, %v; want %d", role, tt.name, got, err, tt.ttl)
			}
			s.Node.Clock = began
		}
	}
}

// A token role may give less than when it made a token, too. One without a list of its own gives
// what the maker has, and takes none of it back.
func TestRenewalsGoByTheTokenRoleOfToday(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, tt := range []struct {
		name, before, after string
		ttl                 uint64
	}{
		{"nothing has changed", `"allowed_policies": "admin"`, ``, 24 * 3600},
		{"nothing has changed without a list", ``, ``, 24 * 3600},
		{"a policy more", `"allowed_policies": "admin"`, `"allowed_policies": "admin,ops"`, 24 * 3600},
		{"another policy", `"allowed_policies": "admin"`, `"allowed_policies": "ops"`, 0},
		{"no list any more", `"allowed_policies": "admin"`, `"allowed_policies": ""`, 0},
		{"another pattern", `"allowed_policies_glob": "ad*"`, `"allowed_policies_glob": "op*"`, 0},
		{"a policy that is forbidden", ``, `"disallowed_policies": "admin"`, 0},
		{"a shorter period", ``, `"token_period": "5m"`, 300},
		{"no period", ``, `"token_period": 0`, 24 * 3600},
		{"an end", ``, `"token_explicit_max_ttl": "32m"`, 120},
		{"an end that is past", ``, `"token_explicit_max_ttl": "20m"`, 0},
		{"other networks", ``, `"token_bound_cidrs": "10.0.0.0/16"`, 0},
	} {
		began := s.Node.Clock
		write := func(terms string) {
			s.Op(engine.Write, "auth/token/roles/ci", "{"+strings.TrimSuffix(`"orphan": true, `+terms, ", ")+"}")
		}
		write(`"token_period": "24h", ` + tt.before)
		out := s.Op(engine.Write, "auth/token/create/ci", `{"policies": "admin"}`)
		s.Node.Clock = began.Add(30 * time.Minute)
		write(tt.after)
		got, err := new(proof).renew(s, out.Text("token"))
		if got != tt.ttl || tt.ttl == 0 && !fault.Is(err, fault.Precondition) {
			t.Errorf("%s: renewed for %d s, %v; want %d", tt.name, got, err, tt.ttl)
		}
		s.Op(engine.Delete, "auth/token/roles/ci", "")
		s.Node.Clock = began
	}
}
