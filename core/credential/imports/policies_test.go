package imports_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

func (r *run) policy(name, text string) {
	const record = `{"run": %q, "records": [{"path": "sys/policies/acl/%s", "pending": %t}]}`
	r.Write(source+"/records", record, r.id, name, true)
	r.Policy(name, text)
	r.Write(source+"/records", record, r.id, name, false)
}

func holderOf(s *scenario.Stage, policies ...string) *scenario.Stage {
	return s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: policies}).Token)
}

// A wildcard from Vault granted the routes that Vault lacks, although its author never saw them.
func TestImportedWildcardsCoverOnlyVaultsPaths(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	const everything = `path "*" { capabilities = ["create", "read", "update", "list", "sudo"] }`
	const most = everything + "\n" + `path "sys/policies/acl/*" { capabilities = ["read"] }`
	r := begin(s, 0)
	s.Policy("earlier", most)
	for name, text := range map[string]string{"most": most, "admin": everything, "earlier": most + "\n"} {
		r.policy(name, text)
	}
	s.Policy("own", most)
	s.Write("sys/mounts/db", `{"type": "database"}`)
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
	caller := holderOf(s, "most")
	check(caller, true, added+" read:sys/access/crossings")
	check(caller.In("team"), true, "read:sys/access/crossings")
	check(caller, false, "read:sys/mounts read:sys/inventory read:sys/policies/paths-self read:secret/data/sys/access read:db/config/health")
	caller.Rejects(engine.Read, "sys/namesakes", `{"name": "ann"}`, "permission")
	for _, policies := range [][]string{{"admin"}, {"own"}, {"earlier"}, {"most", "own"}} {
		check(holderOf(s, policies...), false, added)
	}

	s.Policy("most", most+"\n"+`path "sys/access/*" { capabilities = ["read"] }`)
	caller.Op(engine.Read, "sys/access/crossings", "{}")
	check(caller, true, added)
}

// Vault accepts such names. A node of 0.4.0 would ignore the policy of an entity, with its denies.
func TestPolicyNameWithAnUnderscore(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	begin(s, 0).policy("_base", `path "sys/mounts" { capabilities = ["read"] }`)
	holderOf(s, "_base").Op(engine.Read, "sys/mounts", "{}")
	s.Write("identity/entity", `{"name": "ann", "policies": ["_base"]}`)
	s.CommitDirectly(func(tx *state.Tx) error {
		tx.PutOpen(state.OpenFormat, state.EncodeFormat(4))
		return nil
	})
	s.Rejects(engine.Write, "sys/policies/acl/_other", `{"policy": "path \"a\" { capabilities = [\"read\"] }"}`, "upgraded")
}
