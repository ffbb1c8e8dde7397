package scenarios_test

import (
	"fmt"
	"net"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Of all policies of a caller the most specific rule counts. So a token without one of them may do
// what its maker may not, whether that one denies, limits or just allows less; only rules that deny
// were looked at.
func TestTokenWithoutThePolicyThatAllowsLess(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Policy("makes", `path "auth/token/create" { capabilities = ["update"] } path "auth/token/create-orphan" { capabilities = ["update"] }`)
	s.Policy("wide", `path "secret/data/*" { capabilities = ["create", "read", "update"] }`)
	s.Policy("all", `path "*" { capabilities = ["read"] } path "auth/token/*" { capabilities = ["read", "update"] }`)
	s.Policy("ops", `path "secret/data/ops/*" { capabilities = ["read"] }`)
	for name, rules := range map[string]string{
		"writes":   `path "secret/data/prod/*" { capabilities = ["create", "update"] }`,
		"pinned":   `environment = "dev" path "secret/data/prod/*" { capabilities = ["create", "read", "update"] }`,
		"wrapped":  `path "secret/data/prod/*" { capabilities = ["create", "read", "update"] min_wrapping_ttl = "1s" }`,
		"named":    `path "secret/data/prod/*" { capabilities = ["create", "read", "update"] required_parameters = ["options"] }`,
		"personal": `path "secret/data/{{identity.entity.metadata.team}}/*" { capabilities = ["create", "update"] }`,
		"own":      `path "auth/token/renew-self" { capabilities = ["update"] max_wrapping_ttl = "1m" }`,
		"more":     `path "secret/data/prod/*" { capabilities = ["create", "read", "update", "delete"] }`,
	} {
		s.Policy(name, rules)
	}
	for _, tt := range []struct{ has, path, input, refused string }{
		{"wide,writes", "create", `{"policies": "wide"}`, "policy writes"},
		{"wide,pinned", "create", `{"policies": "wide"}`, "policy pinned"},
		{"wide,wrapped", "create", `{"policies": "wide"}`, "policy wrapped"},
		{"wide,named", "create", `{"policies": "wide"}`, "policy named"},
		{"wide,writes", "create", `{"policies": "wide,writes"}`, ""},
		{"wide,writes", "create", `{"policies": "writes"}`, ""},
		{"wide,more", "create", `{"policies": "wide"}`, ""},
		{"wide,personal", "create", `{"policies": "wide,personal"}`, ""},
		{"wide,personal", "create-orphan", `{"policies": "wide,personal"}`, "depends on an entity"},
		{"ops,writes", "create-orphan", `{"policies": "ops"}`, ""},
		{"all", "create", `{"no_default_policy": true}`, ""},
		{"wide,own", "create", `{"policies": "wide", "no_default_policy": true}`, ""},
		{"wide,own", "create", `{"policies": "wide"}`, "policy own"},
	} {
		ann, id := s.Login("staff", fmt.Sprintf(`{"name": "ann", "policies": "makes,%s"}`, tt.has))
		s.Op(engine.Write, "identity/entity/id/"+id, `{"metadata": {"team": "prod"}}`)
		out, err := s.As(ann, engine.Write, "auth/token/"+tt.path, tt.input)
		switch {
		case tt.refused != "":
			if !fault.Is(err, fault.Denied) || !strings.Contains(err.Error(), tt.refused) {
				t.Errorf("who has %s makes a token by %s %s: %v", tt.has, tt.path, tt.input, err)
			}
		case err != nil:
			t.Errorf("who has %s makes no token by %s %s: %v", tt.has, tt.path, tt.input, fault.Detail(err))
		case !s.CanRead(ann, "prod/db") && s.CanRead(out.Text("token"), "prod/db"):
			t.Errorf("who has %s may not read what their token from %s %s reads", tt.has, tt.path, tt.input)
		}
	}
}

// A token without an entity is free of the rules that speak of one, whatever its policies are. Only
// who makes an orphan by its own path was refused, and there are more ways to lose an entity.
func TestTokensStayUnderTheRulesForTheirEntity(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	team := s.NewNamespace("team")
	for _, at := range []*scenario.Stage{s, team} {
		at.Policy("personal", `path "secret/data/*" { capabilities = ["read"] } path "secret/data/{{identity.entity.metadata.team}}/*" { capabilities = ["deny"] }`)
	}
	s.Policy("boss", `path "auth/token/*" { capabilities = ["update", "sudo"] } path "team/auth/token/*" { capabilities = ["update", "sudo"] }`)
	for name, terms := range map[string]string{
		"child": `{}`, "orphan": `{"orphan": true}`, "list": `{"orphan": true, "allowed_policies": "personal"}`, "batch": `{"orphan": true, "token_type": "batch"}`,
		"alias": `{"allowed_entity_aliases": "robot"}`, "alias-list": `{"allowed_entity_aliases": "robot", "allowed_policies": "personal"}`,
	} {
		s.Op(engine.Write, "auth/token/roles/"+name, terms)
	}
	ann, id := s.Login("staff", `{"name": "ann", "policies": "boss,personal"}`)
	s.Op(engine.Write, "identity/entity/id/"+id, `{"metadata": {"team": "prod"}}`)
	robot := s.Op(engine.Write, "auth/token/create/alias", `{"entity_alias": "robot", "policies": "default"}`).Text("entity_id")
	s.Op(engine.Write, "identity/entity/id/"+robot, `{"metadata": {"team": "prod"}}`)
	for _, tt := range []struct {
		at          *scenario.Stage
		path, input string
		ok          bool
	}{
		{s, "create", `{}`, true},
		{s, "create", `{"type": "batch"}`, true},
		{s, "create", `{"no_parent": true}`, false},
		{s, "create", `{"no_parent": true, "type": "batch"}`, false},
		{s, "create", `{"no_parent": true, "policies": "boss"}`, true},
		{s, "create-orphan", `{}`, false},
		{s, "create/child", `{}`, true},
		{s, "create/orphan", `{}`, false},
		{s, "create/orphan", `{"policies": "boss"}`, true},
		{s, "create/batch", `{}`, false},
		{s, "create/list", `{}`, false},
		{s, "create/alias", `{"entity_alias": "robot"}`, false},
		{s, "create/alias-list", `{"entity_alias": "robot"}`, true},
		{team, "create-orphan", `{"policies": "personal"}`, false},
		{team, "create-orphan", `{"policies": "default"}`, true},
	} {
		out, err := tt.at.As(ann, engine.Write, "auth/token/"+tt.path, tt.input)
		switch {
		case tt.ok && err != nil:
			t.Errorf("no token by %s %s: %v", tt.path, tt.input, fault.Detail(err))
		case !tt.ok && (!fault.Is(err, fault.Denied) || !strings.Contains(err.Error(), "identity.entity.metadata.team")):
			t.Errorf("a token by %s %s: %v", tt.path, tt.input, err)
		case tt.ok && tt.at.CanRead(out.Text("token"), "prod/db"):
			t.Errorf("a token by %s %s reads what its maker may not", tt.path, tt.input)
		}
	}
	s.Op(engine.Write, "auth/token/create", `{"policies": "personal"}`) // who has no entity loses none
}

// Roles of auth methods take a single address as a network, and tokens and their roles refused it.
func TestTokensTakeSingleAddresses(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, tt := range []struct{ asked, want string }{
		{"10.1.2.3", "10.1.2.3/32"}, {"::ffff:10.1.2.3", "10.1.2.3/32"}, {"2001:db8::1", "2001:db8::1/128"}, {"10.1.0.0/16", "10.1.0.0/16"}, {"10.1.2", ""}, {"host", ""},
	} {
		_, err := s.As("", engine.Write, "auth/token/roles/web", fmt.Sprintf(`{"token_bound_cidrs": %q}`, tt.asked))
		if (err == nil) != (tt.want != "") || err != nil && !fault.Is(err, fault.Invalid) {
			t.Errorf("a role for %s: %v", tt.asked, err)
		}
		for path, in := range map[string]string{"create": fmt.Sprintf(`{"bound_cidrs": %q}`, tt.asked), "create/web": `{}`} {
			if path != "create" && tt.want == "" {
				continue
			}
			out, err := s.As("", engine.Write, "auth/token/"+path, in)
			if tt.want == "" {
				if !fault.Is(err, fault.Invalid) {
					t.Errorf("a token for %s: %v", tt.asked, err)
				}
				continue
			}
			if err != nil {
				t.Errorf("a token for %s by %s: %v", tt.asked, path, err)
				continue
			}
			got := s.Op(engine.Write, "auth/token/lookup", fmt.Sprintf(`{"token": %q}`, out.Text("token")))
			if scenario.ListField(got, "bound_cidrs")[0] != tt.want {
				t.Errorf("a token for %s by %s is for %v", tt.asked, path, scenario.ListField(got, "bound_cidrs"))
			}
			for remote, inside := range map[string]bool{strings.TrimSuffix(strings.TrimPrefix(tt.asked, "::ffff:"), "/16"): true, "10.9.9.9": false} {
				r := s.By(out.Text("token")).Request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest))
				r.Remote = net.JoinHostPort(remote, "1")
				if _, err := s.Do(r); inside && err != nil || !inside && !fault.Is(err, fault.Denied) {
					t.Errorf("a token for %s from %s: %v", tt.asked, remote, err)
				}
			}
		}
	}
}
