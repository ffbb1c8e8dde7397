package govern_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func whatIf(s *scenario.Stage, name, text string) *conclavev1.WhatIfResponse {
	s.Helper()
	for in := (&conclavev1.WhatIfRequest{Policy: text}); ; {
		out := s.Must(engine.Write, "sys/policies/what-if/"+name, in).(*conclavev1.WhatIfResponse)
		if in.Continuation = out.Continuation; out.Continuation == "" {
			return out
		}
	}
}

const (
	appToday = `
path "secret/data/app/*"                               { capabilities = ["create", "read", "update"] }
path "secret/data/shared/*"                            { capabilities = ["read", "update"] }
path "secret/data/home/{{identity.entity.metadata.team}}/*" { capabilities = ["create", "read", "update"] }
path "secret/data/env/*"                               { capabilities = ["read"] }
path "secret/metadata/*"                               { capabilities = ["list"] }
path "team/secret/data/*"                              { capabilities = ["read"] }
path "sys/policy/*"                                    { capabilities = ["read"] }
path "sys/audit"                                       { capabilities = ["read", "sudo"] }
path "auth/token/create"                               { capabilities = ["update"] }`
	appProposed = `
path "secret/data/app/*"                               { capabilities = ["read", "update"] }
path "secret/data/app/1"                               { capabilities = ["deny"] }
path "secret/data/+/2"                                 { capabilities = ["read"] }
path "secret/data/home/{{identity.entity.metadata.team}}/0" { capabilities = ["create", "read", "update"] }
path "secret/data/other/*" {
  capabilities     = ["read"]
  min_wrapping_ttl = "1m"
}
path "secret/metadata/app"                             { capabilities = ["list"] }
path "team/secret/data/0"                              { capabilities = ["read"] }
path "sys/policies/acl/base"                           { capabilities = ["read"] }
path "sys/audit"                                       { capabilities = ["read"] }
path "auth/token/create" {
  capabilities      = ["update"]
  denied_parameters = { "display_name" = [] }
}`
)

// Two clusters get the same requests, one under each text of the policy.
func TestWhatIfAgreesWithApplyingThePolicy(t *testing.T) {
	t.Parallel()
	seed, requests := testsize.Seed(t), testsize.Rounds(10_000, 600)
	run := func(text string) (s *scenario.Stage, callers []string, allowed []bool) {
		s = scenario.New(t, coretest.Directory("staff", true)).Unseal()
		s.NewNamespace("team")
		s.Policy("app", text)
		s.Policy("base", `path "secret/data/shared/*" { capabilities = ["read"] }`)
		s.Policy("dev", `environment = "dev"`+"\n"+`path "secret/data/env/*" { capabilities = ["read"] }`)
		s.Op(engine.Write, "sys/auth/staff", `{"type": "staff"}`)
		// What is written exists in both clusters, or is new in both.
		for _, folder := range []string{"app", "shared", "other", "env", "home/red", "home/blue"} {
			for i := range 4 {
				s.Op(engine.Write, fmt.Sprint("secret/data/", folder, "/", i), `{"data": {"a": "b"}}`)
			}
		}
		s.Op(engine.Write, "secret/metadata/env/0", `{"environment": "dev"}`)
		s.Op(engine.Write, "secret/metadata/env/1", `{"environment": "prod"}`)
		names, tokens := []string{}, []string{}
		for i := range 30 {
			policies := [][]string{{"app"}, {"app", "base", "dev"}, {"base"}}[i%3]
			name := fmt.Sprint("caller", i)
			if names = append(names, name); i%2 == 0 {
				tokens = append(tokens, s.Token(&conclavev1.CreateTokenRequest{Policies: policies, DisplayName: name}).Token)
				continue
			}
			token, entity := s.Login("staff", `{"name": "`+name+`"}`)
			s.Op(engine.Write, "identity/entity/id/"+entity, fmt.Sprintf(`{"policies": ["%s"], "metadata": {"team": %q}}`, strings.Join(policies, `", "`), []string{"red", "blue"}[i/2%2]))
			tokens = append(tokens, token)
		}
		random := rand.New(rand.NewPCG(seed, 10))
		pick := func(values ...string) string { return values[random.IntN(len(values))] }
		for i := range requests {
			who, folder := random.IntN(len(tokens)), pick("app", "app", "shared", "other", "env", "home/red", "home/blue")
			op, input := func(verb engine.Verb, path string) *core.Request { return s.By(tokens[who]).Request(verb, path, nil) }, ""
			r := op(engine.Read, fmt.Sprint("secret/data/", folder, "/", random.IntN(4)))
			switch n := random.IntN(100); {
			case i%200 == 0:
				r, input = op(engine.Write, "auth/token/create"), `{"display_name": "child"}`
			case n < 10:
				r.Ops[0].Verb, input = engine.Write, `{"data": {"a": "c"}}`
			case n < 20:
				r, input = op(engine.Write, fmt.Sprint("secret/data/", folder, "/new", i)), `{"data": {"a": "c"}}`
			case n < 30:
				r = op(engine.List, "secret/metadata/"+folder)
			case n < 38:
				r = op(engine.Read, "secret/data/"+pick("0", "k"))
				r.Namespace = "team"
			case n < 46:
				name := pick("base", "app")
				r = op(engine.Read, "sys/policies/acl/"+name)
				r.Ops[0].Alias = &mount.Alias{Verb: engine.Read, Path: "sys/policy/" + name}
			case n < 50:
				r = op(engine.Read, "sys/audit")
			case n < 60:
				r.WrapTTL = 2 * time.Minute
			}
			r.Ops[0].Input = &conclavev1.CallRequest{Input: []byte(input)}
			_, err := s.Do(r)
			if r.Ops[0].Path != "auth/token/create" { // these are unknown
				callers, allowed = append(callers, names[who]), append(allowed, !fault.Is(err, fault.Denied))
			}
		}
		return s, callers, allowed
	}
	s, callers, before := run(appToday)
	_, _, after := run(appProposed)
	want := map[bool]map[string]uint64{false: {}, true: {}}
	for i, name := range callers {
		if before[i] != after[i] {
			want[after[i]][name]++
		}
	}
	entries := s.Node.Index()
	out := whatIf(s, "app", appProposed)
	for outcome, effect := range map[bool]*conclavev1.PolicyEffect{false: out.Denied, true: out.Allowed} {
		got := map[string]uint64{}
		for _, c := range effect.Callers {
			got[c.IdentityName[strings.Index(c.IdentityName, "caller"):]] += c.Requests
		}
		if diff := cmp.Diff(want[outcome], got); diff != "" || len(got) == 0 {
			t.Errorf("requests for which allowed becomes %v, of %d callers:\n%s", outcome, len(got), diff)
		}
	}
	if c := out.Coverage; c.Unknown == 0 || c.Unknown > uint64(requests/100) || len(c.Gaps) > 0 || len(c.Nodes) != 1 {
		t.Errorf("the coverage is %v", c)
	}
	if s.Node.Index() != entries {
		t.Error("the replay has changed the state")
	}
}

func TestUnusedPermissions(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("app", `path "secret/data/app/*" { capabilities = ["create", "read", "update", "delete"] }
path "secret/data/app/root" { capabilities = ["deny"] }
path "secret/data/*" { capabilities = ["read"] }
path "sys/audit" { capabilities = ["read", "sudo"] }`)
	s.Policy("other", `path "secret/data/*" { capabilities = ["read", "delete"] }`)
	app, other := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}}).Token), s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"other"}}).Token)
	app.Op(engine.Write, "secret/data/app/db", `{"data": {"a": "b"}}`)
	app.Op(engine.Read, "secret/data/app/db", "")
	app.Op(engine.Read, "sys/audit", "")
	other.Op(engine.Read, "secret/data/app/db", "")
	other.Op(engine.Delete, "secret/data/app/db", "")
	// An older version wrote this record, without the caller's policies.
	old := &audit.Record{Time: time.Now(), Kind: audit.Request, ID: "old", Verb: "read", Path: "secret/data/x", Identity: audit.Identity{Kind: "token"}, Decision: "allowed"}
	if _, err := s.AuditLog.Append(old); err != nil {
		t.Fatal(err)
	}
	s.Op(engine.Read, "sys/mounts", "")
	out := s.Must(engine.Read, "sys/policies/unused/app", new(conclavev1.UnusedPermissionsRequest)).(*conclavev1.UnusedPermissionsResponse)
	var got []string
	for _, r := range out.Rules {
		got = append(got, fmt.Sprint(r.Line, r.Unused, r.Used))
	}
	if diff := cmp.Diff([]string{"1 [update delete] [create read]", "3 [read] []"}, got); diff != "" || out.Coverage.Replayed != 3 || out.Coverage.Unknown != 1 {
		t.Errorf("%v\n%s", out.Coverage, diff)
	}
}

func TestReplaysNeedThePermissionToSearch(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("author", `path "sys/policies/*" { capabilities = ["read", "update"] }`)
	s.Policy("auditor", `path "sys/audit-search" { capabilities = ["read", "sudo"] }`)
	for policies, allowed := range map[string]bool{"author": false, "auditor": false, "author auditor": true} {
		token := s.Token(&conclavev1.CreateTokenRequest{Policies: strings.Fields(policies)}).Token
		for path, verb := range map[string]engine.Verb{"sys/policies/what-if/author": engine.Write, "sys/policies/unused/author": engine.Read} {
			if _, err := s.As(token, verb, path, ""); fault.Is(err, fault.Denied) == allowed || allowed && err != nil {
				t.Errorf("%s with %s: %v", path, policies, err)
			}
		}
	}
	for _, input := range []string{`{"policy": "path {"}`, `{"continuation": "?"}`, `{"since": "2999-01-01T00:00:00Z"}`} {
		if _, err := s.As("", engine.Write, "sys/policies/what-if/author", input); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", input, err)
		}
	}
}

// Both predicted that a policy for dev can create secrets in the directory of a production app.
func TestPredictionsUseTheEnvironmentOfADirectory(t *testing.T) {
	t.Parallel()
	const rule = `path "secret/*" { capabilities = ["create", "update"] }`
	const pinned = `environment = "dev" ` + rule
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/apps/shop/cart/prod", `{"identity": "cert"}`)
	s.Op(engine.Write, "sys/apps/shop/cart/dev", `{"identity": "cert"}`)
	for i, name := range []string{"shop/cart/prod/mail", "shop/cart/dev/mail", "elsewhere"} {
		for _, route := range []string{"data", "metadata"} {
			policy, path, denied := fmt.Sprint(route, i), "secret/"+route+"/"+name, i == 0
			s.Policy(policy, rule)
			login := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{policy}})
			create := func() error {
				in, caller := scenario.Put(name, "value"), s.By(login.Token)
				in.Metadata = &conclavev1.Metadata{Environment: new("dev")}
				r := caller.Request(engine.Write, path, in)
				if route == "metadata" {
					r = caller.Request(engine.Write, path, &conclavev1.WriteMetadataRequest{Metadata: in.Metadata})
				}
				_, err := caller.Do(r)
				if err == nil {
					s.Op(engine.Delete, "secret/metadata/"+name, "{}")
				}
				return err
			}
			if err := create(); err != nil {
				t.Fatal(err)
			}
			out := s.Must(engine.Write, "sys/policies/what-if/"+policy, &conclavev1.WhatIfRequest{Policy: pinned}).(*conclavev1.WhatIfResponse)
			s.Policy(policy, pinned)
			why := s.Must(engine.Read, "sys/policies/why", &conclavev1.WhyRequest{Accessor: login.Accessor, Path: path, Capability: "create"}).(*conclavev1.WhyResponse)
			if err := create(); (err != nil) != denied || why.Allowed == denied || (out.Denied.GetRequests() == 1) != denied {
				t.Errorf("%s: the server says %v, why %v, and what-if %v", path, err, why, out)
			}
		}
	}
}
