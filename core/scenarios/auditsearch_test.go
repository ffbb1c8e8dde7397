package scenarios_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// auditedCalls returns what a search of the audit log finds, as WHO VERB PATH RESULT.
func auditedCalls(s *scenario.Stage, path, by string) (all []string) {
	s.Helper()
	found := s.Must(engine.Read, strings.TrimSuffix("sys/audit-search/"+path, "/"), &conclavev1.AuditSearchRequest{By: by})
	for _, e := range found.(*conclavev1.AuditSearchResponse).Entries {
		all = append(all, strings.TrimSpace(strings.Join([]string{e.IdentityName, e.Verb, e.Path, e.Result, e.SharedBy}, " ")))
	}
	return all
}

func TestAuditSearchFindsWhoReadASecret(t *testing.T) {
	t.Parallel()
	c := scenario.NewColleagues(t)
	c.CanRead(c.Bob, "app/db")
	c.CanRead(c.Ann, "app/dbx")
	c.Share()
	c.Op(engine.Write, "identity/entity/id/"+c.BobEntity, `{"name": "Robert"}`)
	bobs := []string{"bob read secret/data/app/db denied", "bob read secret/data/app/db ok ann"}
	for _, x := range []struct {
		path, by string
		want     []string
	}{
		{"secret/app/db", "", []string{
			"first-operator write secret/data/app/db ok", "first-operator write secret/data/app/db/below ok",
			bobs[0], "ann write sys/sharing/secret/app/db ok", bobs[1],
		}},
		{"secret/data/app/db", "BOB", bobs},
		{"", "robert", bobs},
		{"secret", c.BobEntity, bobs},
		{"secret/ops", "bob", nil},
	} {
		if got := auditedCalls(c.Stage, x.path, x.by); !slices.Equal(got, x.want) {
			t.Errorf("%s by %s:\n%s", x.path, x.by, strings.Join(got, "\n"))
		}
	}
}

func TestAuditSearchNeedsARightOfItsOwn(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("reader", `path "*" { capabilities = ["read", "list"] }`)
	s.Policy("team", `path "sys/audit-search/secret/team/*" { capabilities = ["read", "sudo"] }`)
	for _, x := range []struct {
		policy, path string
		allowed      bool
	}{{"reader", "/secret/team/db", false}, {"team", "/secret/team/db", true}, {"team", "/secret/other", false}, {"team", "", false}} {
		token := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{x.policy}}).Token
		if _, err := s.As(token, engine.Read, "sys/audit-search"+x.path, ""); (err == nil) != x.allowed {
			t.Errorf("%+v: %v", x, err)
		}
	}
	for _, input := range []string{`{"limit": 1001}`, `{"since": "2999-01-01T00:00:00Z"}`} {
		if _, err := s.As("", engine.Read, "sys/audit-search", input); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", input, err)
		}
	}
}

func TestAuditSearchStaysInItsNamespace(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, path := range []string{"sys/namespaces/a", "sys/namespaces/ab", "a/sys/namespaces/in"} {
		s.Op(engine.Write, path, `{}`)
	}
	for _, namespace := range []string{"", "a/", "ab/", "a/in/"} {
		name, _ := json.Marshal(`path "x" { capabilities = ["read"] }`)
		s.Op(engine.Write, namespace+"sys/policies/acl/of-"+strings.ReplaceAll(namespace, "/", ""), `{"policy": `+string(name)+`}`)
	}
	a := *s
	a.Namespace = "a"
	if got := auditedCalls(&a, "sys/policies", ""); !slices.Equal(got, []string{"first-operator write sys/policies/acl/of-a ok"}) {
		t.Errorf("in a: %q", got)
	}
	if got := auditedCalls(s, "sys/policies", ""); len(got) != 1 {
		t.Errorf("in the root namespace: %q", got)
	}

	// Records name a namespace by its path, and these are of a time before the present one was
	// made.
	s.Advance(time.Hour)
	_, _ = s.As("", engine.Read, "later/sys/mounts", "")
	s.Op(engine.Write, "sys/namespaces/later", `{}`)
	a.Namespace = "later"
	if got := auditedCalls(&a, "sys/mounts", ""); got != nil {
		t.Errorf("a tenant sees calls from before its time: %q", got)
	}
}

func auditEntries(s *scenario.Stage, path, input string) (all []string, out *conclavev1.AuditSearchResponse) {
	s.Helper()
	out = s.Must(engine.Read, strings.TrimSuffix("sys/audit-search/"+path, "/"), &conclavev1.CallRequest{Input: []byte(input)}).(*conclavev1.AuditSearchResponse)
	for _, e := range out.Entries {
		all = append(all, strings.Join(strings.Fields(strings.Join([]string{e.Namespace, e.Verb, e.Path, e.Result}, " ")), " "))
	}
	return all, out
}

// A search for a stolen token showed one namespace without saying so.
func TestAuditSearchAcrossNamespaces(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.NewNamespace("a")
	s.NewNamespace("b")
	s.Policy("auditor", `path "sys/audit-search/*" { capabilities = ["read", "sudo"] }
path "a/sys/audit-search/*" { capabilities = ["read", "sudo"] }`)
	auditor := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"auditor"}}).Token)
	a, b := "a write secret/data/k ok", "b write secret/data/k ok"
	for _, x := range []struct {
		who     *scenario.Stage
		input   string
		want    []string
		leftOut uint32
	}{{s, `{}`, nil, 2}, {s, `{"all_namespaces": true}`, []string{a, b}, 0}, {auditor, `{"all_namespaces": true}`, []string{a}, 1}} {
		if got, out := auditEntries(x.who, "secret/k", x.input); !slices.Equal(got, x.want) || out.NamespacesLeftOut != x.leftOut {
			t.Errorf("%s: %q, and %d namespaces left out", x.input, got, out.NamespacesLeftOut)
		}
	}
}

// No search found an incident or what a leader job had done.
func TestAuditSearchFindsIncidentsAndEvents(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	note := func(what string, fields ...audit.Field) {
		if err := s.Services.Host.Note(what, fields...); err != nil {
			t.Fatal(err)
		}
	}
	note("breakglass/proposed", audit.Field{Name: "incident", Value: "INC-1"}, audit.Field{Name: "order", Value: "o1"})
	note("breakglass/proposed", audit.Field{Name: "incident", Value: "INC-2"}, audit.Field{Name: "order", Value: "o2"})
	note("rotation/failed", audit.Field{Name: "path", Value: "secret/app/db"})
	_, start := auditEntries(s, "", `{"follow": "now"}`)
	r := s.Request(engine.Read, "sys/breakglass/orders/o1", new(conclavev1.Nothing))
	_, _ = s.Do(r)
	read := "read sys/breakglass/orders/o1 not_found"
	for _, x := range []struct {
		path, input string
		want        []string
	}{
		{"", `{"incident": "INC-1"}`, []string{"event sys/breakglass/proposed", read}},
		{"", `{"request_id": "` + r.ID + `"}`, []string{read}},
		{"", `{"result": "failed"}`, []string{read}},
		{"", `{"follow": "` + start.NextFollow + `"}`, []string{read}},
		{"secret/app", `{"kind": "event"}`, []string{"event sys/rotation/failed"}},
		{"secret/app", `{}`, nil}, // as in version 0.2.0
		{"secret/app", `{"kind": "request"}`, nil},
	} {
		if got, _ := auditEntries(s, x.path, x.input); !slices.Equal(got, x.want) {
			t.Errorf("%s %s: %q", x.path, x.input, got)
		}
	}
	for _, input := range []string{`{"result": "refused"}`, `{"kind": "job"}`, `{"follow": "n1"}`} {
		if _, err := s.As("", engine.Read, "sys/audit-search", input); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", input, err)
		}
	}
}
