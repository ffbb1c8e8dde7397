package scenarios_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

func (r *importRun) policy(name, text string) {
	const record = `{"run": %q, "records": [{"path": "sys/policies/acl/%s", "pending": %t}]}`
	r.Write(source+"/records", record, r.id, name, true)
	r.Policy(name, text)
	r.Write(source+"/records", record, r.id, name, false)
}

func holderOfPolicies(s *scenario.Stage, policies ...string) *scenario.Stage {
	return s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: policies}).Token)
}

// A wildcard from Vault granted the routes that Vault lacks, although its author never saw them.
func TestImportedWildcardsCoverOnlyVaultsPaths(t *testing.T) {
	t.Parallel()
	s := newImportStage(t)
	const everything = `path "*" { capabilities = ["create", "read", "update", "list", "sudo"] }`
	const most = everything + "\n" + `path "sys/policies/acl/*" { capabilities = ["read"] }`
	r := begin(s, 0)
	s.Policy("earlier", most)
	for name, text := range map[string]string{"most": most, "admin": everything, "earlier": most + "\n"} {
		r.policy(name, text)
	}
	s.Policy("own", most)
	s.Write("sys/mounts/db", `{"type": "database"}`)
	s.Write("sys/mounts/transit", `{"type": "transit"}`)
	s.NewNamespace("team")
	check := func(caller *scenario.Stage, limited bool, requests string) {
		t.Helper()
		for request := range strings.FieldsSeq(requests) {
			verb, path, _ := strings.Cut(request, ":")
			if _, err := caller.Try(engine.Verb(verb), path, "{}"); strings.Contains(fmt.Sprint(err), "imported from Vault") != limited {
				t.Errorf("%s: %v", request, err)
			}
		}
	}
	const added = "write:sys/webhooks/a write:sys/rotation/policies/a write:sys/certificates write:identity/oidc/issue/a read:db/health/a read:sys/policies/history/own"
	caller := holderOfPolicies(s, "most")
	check(caller, true, added+" read:sys/access/crossings write:transit/keys/a/undelete")
	check(caller.In("team"), true, "read:sys/access/crossings")
	check(caller, false, "read:sys/mounts read:sys/inventory read:sys/policies/paths-self read:secret/data/sys/access read:db/config/health")
	caller.Rejects(engine.Read, "sys/namesakes", `{"name": "ann"}`, "permission")
	for _, policies := range [][]string{{"admin"}, {"own"}, {"earlier"}, {"most", "own"}} {
		check(holderOfPolicies(s, policies...), false, added)
	}

	s.Policy("most", most+"\n"+`path "sys/access/*" { capabilities = ["read"] }`)
	caller.Op(engine.Read, "sys/access/crossings", "{}")
	check(caller, true, added)
}

func importRule(path, capability string) string {
	return fmt.Sprintf("path %q { capabilities = [%q] }\n", path, capability)
}

func TestImportedWildcardsInAChildNamespace(t *testing.T) {
	t.Parallel()
	s := newImportStage(t)
	r := begin(s, 0)
	s.NewNamespace("teams")
	s.In("teams").Write("sys/mounts/kv", `{"type": "kv-v2"}`)
	s.In("teams").Write("sys/teams/payroll", `{"mount": "kv"}`)
	for i, path := range []string{"*", "+/sys/*", "teams/*", "teams/sys/teams/*"} {
		r.policy(fmt.Sprint(i), importRule(path, "read"))
		caller := holderOfPolicies(s, fmt.Sprint(i)).In("teams")
		if got := fmt.Sprint(caller.Op(engine.Read, "sys/teams", "{}")); strings.Contains(got, "payroll") != (i == 3) {
			t.Errorf("%s lists %s", path, got)
		}
		caller.Rejects(engine.Read, "sys/namesakes", `{"name": "ann"}`, "permission")
	}
}

func TestImportedPoliciesTakeNothingFromOthers(t *testing.T) {
	t.Parallel()
	s := newImportStage(t)
	s.Write("sys/teams/web", "{}")
	s.Policy("reviewer", importRule("sys/access/reviews/*", "read"))
	begin(s, 0).policy("auditor", importRule("*", "read"))
	caller := holderOfPolicies(s, "auditor", "reviewer", "team.web.prod.admin")
	caller.Op(engine.Read, "sys/namesakes", `{"name": "ann"}`)
	caller.Op(engine.Read, "sys/access/reviews", "{}")
}

func TestImportedPoliciesListNoMoreThanInVault(t *testing.T) {
	t.Parallel()
	s := newImportStage(t)
	s.Store("hr/old/pay", "a")
	below, r := importRule("secret/metadata/hr/*", "list"), begin(s, 0)
	r.policy("below", below)
	r.policy("denied", importRule("secret/*", "deny"))
	r.policy("read", importRule("secret/metadata/+", "read"))
	r.policy("exact", importRule("secret/metadata/hr/", "list"))
	s.Policy("own-below", below)
	s.Policy("own-read", importRule("secret/*", "read"))
	for _, general := range []string{"denied", "read"} {
		caller := holderOfPolicies(s, "below", general)
		caller.Rejects(engine.List, "secret/metadata/hr", "{}", `add a rule for "secret/metadata/hr/"`)
		caller.Op(engine.List, "secret/metadata/hr/old", "{}")
	}
	for _, policies := range []string{"below", "below denied exact", "own-below denied", "below own-read"} {
		holderOfPolicies(s, strings.Fields(policies)...).Op(engine.List, "secret/metadata/hr", "{}")
	}
}

// Vault accepts such names.
func TestPolicyNameWithAnUnderscore(t *testing.T) {
	t.Parallel()
	s := newImportStage(t)
	begin(s, 0).policy("_base", `path "sys/mounts" { capabilities = ["read"] }`)
	holderOfPolicies(s, "_base").Op(engine.Read, "sys/mounts", "{}")
	s.Write("identity/entity", `{"name": "ann", "policies": ["_base"]}`)
}
