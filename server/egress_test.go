package server_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/server"
)

// Any route of a secrets engine can open the engine's values, so each needs a decision.
func TestEngineRoutesAreListedForEgress(t *testing.T) {
	t.Parallel()
	routes := map[string]bool{}
	for _, e := range server.Engines {
		for _, r := range e.Routes {
			name := coretest.RouteName(e.Type, &r)
			if routes[name] = true; !coretest.IsListed(name) {
				t.Errorf("%q is not listed: %s", name, coretest.ListIt)
			}
		}
	}
	for _, e := range server.Methods {
		for _, r := range e.Routes {
			routes[coretest.RouteName("auth/"+e.Type, &r)] = true
		}
	}
	listed := slices.Concat(slices.Collect(maps.Values(coretest.NoEgress))...)
	for _, e := range coretest.Egresses {
		listed = append(append(listed, e.Route), e.Via...)
	}
	for _, name := range listed {
		builtIn := strings.HasPrefix(name, "job ") || strings.Contains(name, " sys/") || strings.Contains(name, " cubbyhole/") || strings.Contains(name, " identity/")
		if !builtIn && !routes[name] {
			t.Errorf("%q is listed, but there is no such route", name)
		}
	}
}

// Each listed capability is necessary, and together they are sufficient. The input is malformed, so
// a request that is authorized does nothing.
func TestEgressNeedsTheListedCapabilities(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{Engines: server.Engines, Methods: server.Methods}).Unseal()
	for _, e := range server.Engines {
		s.JSON(engine.Write, "sys/mounts/"+e.Type, fmt.Sprintf(`{"type": %q}`, e.Type))
	}
	for _, e := range server.Methods {
		s.JSON(engine.Write, "sys/auth/"+e.Type, fmt.Sprintf(`{"type": %q}`, e.Type))
	}
	all := []string{"create", "read", "update", "patch", "delete", "list", "sudo"}
	token := func(path string, capabilities []string) string {
		rules := fmt.Sprintf(`path %q { capabilities = ["%s"] }`, path, strings.Join(capabilities, `", "`))
		s.Must(engine.Write, "sys/policies/acl/test", &conclavev1.WritePolicyRequest{Policy: rules})
		return s.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{Policies: []string{"test"}, NoDefaultPolicy: true}).(*conclavev1.LoginResponse).Token
	}
	for _, e := range coretest.Egresses {
		verb, pattern, _ := strings.Cut(e.Route, " ")
		path, needs := coretest.Fill(pattern, "x"), strings.Fields(e.Needs)
		expect := func(token string, want fault.Kind, with string) {
			caller := *s
			caller.Operator, caller.Bearer = nil, token
			if _, err := s.Do(caller.Request(engine.Verb(verb), path, &conclavev1.CallRequest{Input: []byte("[")})); !fault.Is(err, want) {
				t.Errorf("%s %s: got %v, want %v", e.Route, with, err, want)
			}
		}
		if len(needs) == 0 {
			expect("", fault.Invalid, "without a token")
			continue
		}
		expect(token(path, needs), fault.Invalid, "with "+e.Needs)
		for _, missing := range needs {
			others := slices.DeleteFunc(slices.Clone(all), func(c string) bool { return c == missing })
			expect(token(path, others), fault.Denied, "without "+missing)
		}
	}
}

func TestEgressReference(t *testing.T) {
	t.Parallel()
	code := func(words []string) string { return "`" + strings.Join(words, "`, `") + "`" }
	var page strings.Builder
	page.WriteString(egressIntroduction)
	for _, e := range coretest.Egresses {
		needs := "None"
		if e.Needs != "" {
			needs = strings.Replace(code(strings.Fields(e.Needs)), "`create`", "`create`, or `update` if it exists", 1)
		}
		var via []string
		for _, name := range e.Via {
			if job, ok := strings.CutPrefix(name, "job "); ok {
				via = append(via, "the job `"+job+"`")
			} else {
				via = append(via, "`"+name+"`")
			}
		}
		fmt.Fprintf(&page, "| %s | `%s` | %s | %s | %s |\n", e.What, e.Route, needs, e.Note, strings.Join(via, ", "))
	}
	checkPage(t, "secret-egress.md", page.String())
}

const egressIntroduction = `# Secret egress

<!-- Generated from core/coretest/egress.go by: go test ./server -run Reference -rewrite -->

This page lists the ways in which a stored secret or credential leaves the cluster, or is compared with input from a caller. Use it to review [policies](../access/policies.md): a capability in this table gives access to values, even if its path is not that of a secret.

## Authorization

Every request in the table passes the same authorization step. That step evaluates [break-glass orders](../govern/break-glass.md) first, and then the caller's policies and [shares](../secrets/sharing.md).

- A request that needs [approval](../govern/approvals.md) is authorized when it is sent, and again when it runs.
- A watch authorizes each value that it sends as a separate read.
- A request that is repeated with its idempotency key is authorized again before it gets the stored response.
- A wrapped response is authorized when it is wrapped. After that, the wrapping token is the credential.
- A job runs without a caller. Its destination is authorized when it is configured. Removing that caller's access stops a sync but no other job, so review the configuration too.

## Requests and capabilities

A path starts with the type of the secrets engine or auth method. In a policy, use the mount path instead. The last column lists the jobs and other requests that use the same stored value. Each of those requests is authorized for its own path.

| Effect | Request | Capabilities | Notes | Also used by |
|---|---|---|---|---|
`
