package core_test

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Rules name the fields that callers give. They were compared with those of messages of our own,
// which no caller sees: a secret without versions is one field there, and the path is another. So
// nothing was denied, and what was allowed was refused.
func TestRulesNameTheFieldsOfCallers(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Op(engine.Write, "sys/mounts/plain", `{"type": "kv", "options": {"version": "1"}}`)
	s.Op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	in := func(text string) proto.Message { return &conclavev1.CallRequest{Input: []byte(text)} }
	object := func(cas *uint32, m *conclavev1.Metadata) proto.Message {
		return &conclavev1.PutRequest{Path: "a", Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(`{"a": 1}`)}}, CheckAndSet: cas, Metadata: m}
	}
	const (
		noAdmin = `denied_parameters = { "admin" = [] }`
		onlyTTL = `allowed_parameters = { "ttl" = ["1h"], "user" = [] }`
		asVault = `allowed_parameters = { "data" = [], "options" = [] }`
		noCAS   = `denied_parameters = { "options" = [] }`
		withCAS = `required_parameters = ["options"]`
	)
	for i, tt := range []struct {
		limit, path string
		in          proto.Message
		ok          bool
	}{
		{noAdmin, "plain/a", in(`{"admin": "yes"}`), false},
		{noAdmin, "plain/a", in(`{"Admin": {"a": 1}}`), false},
		{noAdmin, "plain/a", in(`{"token_admin": "yes"}`), true},
		{onlyTTL, "plain/a", in(`{"ttl": "1h", "user": "app"}`), true},
		{onlyTTL, "plain/a", in(`{"ttl": "2h"}`), false},
		{onlyTTL, "plain/a", in(`{"token_ttl": "1h"}`), false},
		{`denied_parameters = { "size" = [1] }`, "plain/a", in(`{"size": 1.0}`), false},
		{`required_parameters = ["user"]`, "plain/a", in(`{"user": "app"}`), true},
		{`required_parameters = ["user"]`, "plain/a", in(`{"name": "app"}`), false},
		{noAdmin, "cubbyhole/a", in(`{"admin": "yes"}`), false},
		{onlyTTL, "cubbyhole/a", in(`{"user": "app"}`), true},
		{noAdmin, "sys/wrapping/wrap", in(`{"admin": "yes"}`), false},

		{asVault, "secret/data/a", in(`{"data": {"a": 1}, "options": {}}`), true},
		{asVault, "secret/data/a", object(nil, nil), true},
		{asVault, "secret/data/a", object(proto.Uint32(0), nil), true},
		{asVault, "secret/data/a", object(nil, &conclavev1.Metadata{Owner: proto.String("me")}), false},
		{noCAS, "secret/data/a", in(`{"data": {"a": 1}, "options": {"cas": 0}}`), false},
		{noCAS, "secret/data/a", in(`{"data": {"a": 1}, "OPTIONS": {"cas": 0}}`), false},
		{noCAS, "secret/data/a", object(proto.Uint32(0), nil), false},
		{noCAS, "secret/data/a", object(nil, nil), true},
		{withCAS, "secret/data/a", in(`{"data": {"a": 1}}`), false},
		{withCAS, "secret/data/a", in(`{"data": {"a": 1}, "options": {"cas": 0}}`), true},
		{`allowed_parameters = { "versions" = [] }`, "secret/destroy/a", in(`{"versions": [1]}`), true},
		{`allowed_parameters = { "versions" = [] }`, "secret/destroy/a", &conclavev1.VersionsRequest{Path: "a", Versions: []uint32{1}}, true},
		{`allowed_parameters = { "versions" = [1] }`, "secret/destroy/a", in(`{"versions": ["2"]}`), false},
		{`denied_parameters = { "owner" = ["me"], "delete_version_after" = ["3h"] }`, "secret/metadata/a", in(`{"owner": "me"}`), false},
		{`denied_parameters = { "owner" = ["me"], "delete_version_after" = ["3h"] }`, "secret/metadata/a", in(`{"delete_version_after": "180m"}`), false},
		// Rules read durations by a grammar of their own, without days and hours together.
		{`denied_parameters = { "ttl" = ["1d12h"] }`, "auth/token/create", in(`{"ttl": "1d12h"}`), false},
		{`denied_parameters = { "ttl" = ["1.5d"] }`, "auth/token/create", in(`{"ttl": "36h"}`), false},
		{`allowed_parameters = { "ttl" = ["1d12h"] }`, "auth/token/create", in(`{"ttl": 129600}`), true},
		{`min_wrapping_ttl = "1d12h"`, "plain/a", in(`{"a": "b"}`), false},
		{`denied_parameters = { "class" = ["api-key"] }`, "secret/metadata/a", in(`{"class": "api-key"}`), false},
		{
			`allowed_parameters = { "custom_metadata" = [] }`, "secret/metadata/a",
			&conclavev1.WriteMetadataRequest{Path: "a", Metadata: &conclavev1.Metadata{CustomMetadata: &conclavev1.CustomMetadata{Fields: map[string]string{"a": "b"}}}}, true,
		},

		{`denied_parameters = { "bound_cidr_list" = [] }`, "auth/approle/role/a", in(`{"secret_id_bound_cidrs": "10.0.0.0/8"}`), false},
		{`denied_parameters = { "secret_id_bound_cidrs" = [] }`, "auth/approle/role/a", in(`{"bound_cidr_list": "10.0.0.0/8"}`), false},
		{`allowed_parameters = { "policies" = ["dev"] }`, "auth/approle/role/a", in(`{"token_policies": "dev"}`), true},
		{`allowed_parameters = { "token_policies" = ["dev"] }`, "auth/approle/role/a", in(`{"policies": "dev,ops"}`), false},
		{`allowed_parameters = { "policy" = [] }`, "sys/policies/acl/x", in(`{"rules": "path \"a\" {}"}`), true},
		{`allowed_parameters = { "policy" = [] }`, "sys/policies/acl/x", &conclavev1.WritePolicyRequest{Name: "x", Policy: `path "a" {}`}, true},
		{`denied_parameters = { "rules" = [] }`, "sys/policies/acl/x", in(`{"policy": "path \"a\" {}"}`), false},
		{`allowed_parameters = { "policies" = [] }`, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"dev"}}, true},
		{`denied_parameters = { "type" = ["kv-v1"] }`, "sys/mounts/x", in(`{"type": "generic"}`), false},
		{`allowed_parameters = { "type" = [], "config" = [] }`, "sys/mounts/x", in(`{"type": "kv", "description": "", "config": {"max_lease_ttl": "1h"}, "local": false}`), true},
		{`allowed_parameters = { "type" = [] }`, "sys/mounts/x", in(`{"type": "kv", "config": {"max_lease_ttl": "1h"}}`), false},
		{`allowed_parameters = { "type" = [] }`, "sys/mounts/x", &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: "x", Type: "kv"}}, true},
		{`denied_parameters = { "local" = [] }`, "sys/mounts/x", in(`{"type": "kv", "local": true}`), false},
		{`denied_parameters = { "max_lease_ttl" = [] }`, "sys/mounts/plain/tune", in(`{"max_lease_ttl": "1h"}`), false},
		{`allowed_parameters = { "type" = [] }`, "sys/auth/x", in(`{"type": "approle", "description": "", "config": {"max_lease_ttl": "0s"}}`), true},
		{`denied_parameters = { "config" = [] }`, "sys/auth/x", in(`{"type": "approle", "config": {"max_lease_ttl": "1h"}}`), false},
	} {
		s.Policy("desk", fmt.Sprintf("path %q {\n capabilities = [\"create\", \"update\", \"sudo\"]\n%s\n}", tt.path, tt.limit))
		desk, _ := s.Login("staff", `{"name": "x", "policies": "desk"}`)
		r := s.Request(engine.Write, tt.path, tt.in)
		r.Token, r.Certificate = desk, nil
		if tt.path == "sys/wrapping/wrap" {
			r.WrapTTL = 1e9
		}
		if _, err := s.Do(r); tt.ok == fault.Is(err, fault.Denied) {
			t.Errorf("%d: with %s, %s %v: %v", i, tt.limit, tt.path, tt.in, err)
		}
	}
}

// A rule that limits a parameter holds however the call writes its name and value.
func TestLimitsHoldInEverySpelling(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	s.Policy("admin", `path "secret/*" { capabilities = ["read"] }`)
	s.Policy("desk", `path "auth/token/create" {
  capabilities      = ["update", "sudo"]
  denied_parameters = { "policies" = ["Admin"], "ttl" = ["8h", "1d"], "period" = [] }
}
path "auth/approle/role/+" {
  capabilities       = ["create", "update"]
  allowed_parameters = { "token_ttl" = ["1h", "8h"], "token_policies" = ["dev"] }
}`)
	desk, _ := s.Login("staff", `{"name": "x", "policies": "desk"}`)
	for _, tt := range []struct {
		path, input string
		ok          bool
	}{
		{"auth/token/create", `{"policies": "dev", "ttl": "7h"}`, true},
		{"auth/token/create", `{"policies": "admin"}`, false},
		{"auth/token/create", `{"policies": "dev,ADMIN"}`, false},
		{"auth/token/create", `{"ttl": "480m"}`, false},
		{"auth/token/create", `{"ttl_seconds": 28800}`, false},
		{"auth/token/create", `{"lease": "8h"}`, false},
		{"auth/token/create", `{"ttl": "24h"}`, false},
		{"auth/token/create", `{"period": "1h"}`, false},
		{"auth/token/create", `{"period_seconds": 1}`, false},
		{"auth/approle/role/a", `{"token_ttl": "1h"}`, true},
		{"auth/approle/role/a", `{"ttl": 28800, "policies": "Dev"}`, true},
		{"auth/approle/role/a", `{"token_ttl": "2h"}`, false},
		{"auth/approle/role/a", `{"policies": "admin"}`, false},
	} {
		if _, err := s.As(desk, engine.Write, tt.path, tt.input); tt.ok != (err == nil) || !tt.ok && !fault.Is(err, fault.Denied) {
			t.Errorf("%s %s: %v", tt.path, tt.input, err)
		}
	}
}

// The limit was ignored for callers who name no number.
func TestPoliciesLimitPages(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	for i := range 5 {
		s.Must(engine.Write, fmt.Sprintf("secret/data/a/%d", i), scenario.Put(fmt.Sprintf("a/%d", i), "v"))
	}
	s.Policy("pages", `path "*" { capabilities = ["list", "sudo"] pagination_limit = 2 }`)
	by := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"pages"}}).Token)
	for limit, want := range []int{2, 1, 2} {
		if out := by.Must(engine.List, "secret/metadata/a", &conclavev1.ListRequest{Limit: uint32(limit)}).(*conclavev1.ListResponse); len(out.Entries) != want || out.NextAfter == "" {
			t.Errorf("for %d names: %v", limit, out)
		}
		if out, err := s.As(by.Bearer, engine.List, "secret/metadata/a", fmt.Sprintf(`{"limit": %d}`, limit)); err != nil || len(scenario.ListField(out, "keys")) != want {
			t.Errorf("for %d names in JSON: %v, %v", limit, out, err)
		}
	}
	if _, err := by.Do(by.Request(engine.List, "secret/metadata/a", &conclavev1.ListRequest{Limit: 3})); !fault.Is(err, fault.Denied) {
		t.Errorf("a page of 3 names: %v", err)
	}
	by.Must(engine.List, "sys/policies/acl", new(conclavev1.ListPoliciesRequest))
}
