package server_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/randpass"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/server"
)

// mountEverything returns a cluster with each engine and auth method at the path of its type.
func mountEverything(t *testing.T) *coretest.Stage {
	s := coretest.New(t, coretest.Options{Engines: server.Engines, Methods: server.Methods}).Unseal()
	for _, e := range server.Engines {
		s.JSON(engine.Write, "sys/mounts/"+e.Type, fmt.Sprintf(`{"type": %q}`, e.Type))
	}
	for _, e := range server.Methods {
		s.JSON(engine.Write, "sys/auth/"+e.Type, fmt.Sprintf(`{"type": %q}`, e.Type))
	}
	return s
}

// auditLines returns the records of the audit log as JSON.
func auditLines(s *coretest.Stage) (lines []string) {
	report, err := audit.Read(s.AuditDir, func(r *audit.Record) error {
		lines = append(lines, string(r.AppendJSON(nil)))
		return nil
	})
	if err != nil || report.Bad != nil {
		s.Fatal(report, err)
	}
	return lines
}

// Records omitted all lists, and so the policies, members and versions of a request.
func TestAuditRecordsSayWhatWasGranted(t *testing.T) {
	t.Parallel()
	s := mountEverything(t)
	type fields = map[string]any
	expect := func(verb engine.Verb, path string, input fields, want ...string) fields {
		t.Helper()
		out, lines := s.Succeeds(verb, path, input), auditLines(s)
		for _, text := range want {
			if last := lines[len(lines)-1]; !strings.Contains(last, text) {
				t.Errorf("the record lacks %s: %s", text, last)
			}
		}
		return out
	}
	for path, input := range map[string]fields{
		"auth/userpass/users/dana":  {"password": randpass.New()},
		"auth/approle/role/App":     {},
		"auth/ldap/groups/admins":   {},
		"auth/ldap/users/dana":      {},
		"auth/jwt/role/ci":          {"role_type": "jwt", "user_claim": "sub", "bound_subject": "ci", "bound_audiences": "a"},
		"identity/entity/name/dana": {},
		"identity/group/name/staff": {},
	} {
		input["policies"] = []string{"a", "b"}
		expect(engine.Write, path, input, `"policies_added":"a, b"`, `policies":"a, b"`)
		expect(engine.Write, path, fields{"policies": []string{"b", "c"}}, `"policies_added":"c"`, `"policies_removed":"a"`)
		expect(engine.Delete, path, fields{}, `"policies_removed":"b, c"`)
	}
	id := expect(engine.Write, "identity/entity", fields{"name": "erin"}, `"target_entity_name":"erin"`)["id"].(string)
	group := expect(engine.Write, "identity/group/name/admins", fields{"member_entity_ids": []string{id}}, `"members_added":"`+id)["id"].(string)
	expect(engine.Write, "identity/group/id/"+group, fields{"member_entity_ids": []string{}}, `"members_removed":"`+id, `"group_name":"admins"`, `"member_entity_ids":""`)
	expect(engine.Write, "auth/token/roles/ci", fields{"allowed_policies": slices.Repeat([]string{strings.Repeat("p", 100)}, 20)}, `"allowed_policies_count":"20"`)
	expect(engine.Write, "sys/certificates", fields{
		"name": "app", "role": conclavev1.Role_ROLE_CLIENT, "certificate_request": scenario.CSR(t), "grants": []fields{{"path": "secret/*", "capabilities": []string{"read", "list"}}},
	}, `"grants":"secret/* (read list)"`)
	expect(engine.Write, "sys/policies/acl/long", fields{"policy": strings.Repeat("#\n", 200) + `path "last/*" { capabilities = ["read"] }`}, "last/*", `"policy_bytes":"441"`)

	for range 4 {
		s.JSON(engine.Write, "secret/data/db", `{"data": {"a": "b"}}`)
	}
	expect(engine.Write, "secret/destroy/db", fields{"versions": []int{2}}, `"destroyed_versions":"2"`)
	expect(engine.Write, "secret/metadata/db", fields{"max_versions": 2}, `"destroyed_versions":"1"`)
	expect(engine.Delete, "secret/metadata/db", fields{}, `"destroyed_versions":"3, 4"`)
}

// A combined PEM file was logged and returned as a certificate, and a password as a username.
func TestSecretInAPublicFieldStaysHidden(t *testing.T) {
	t.Parallel()
	s, password := mountEverything(t), randpass.New()
	pair := testca.New(t, "client")
	certificate, key := pair.PEM(), pair.KeyPEM()
	s.Succeeds(engine.Write, "database/config/a", map[string]any{
		"plugin_name": "postgresql", "connection_url": "postgresql://{{username}}:{{password}}@" + scenario.Receive(t, nil).Listener.Addr().String() + "/a",
		"verify_connection": false, "username": password, "password": password, "tls_certificate": key + certificate, "private_key": key,
	})
	shown, log := fmt.Sprint(s.Succeeds(engine.Read, "database/config/a", struct{}{})), strings.Join(auditLines(s), "")
	if strings.Contains(shown+log, strings.Split(key, "\n")[2]) || !strings.Contains(shown, certificate) {
		t.Error("the key is disclosed, or the certificate is missing")
	}
	if strings.Contains(log, password) || !strings.Contains(log, `"username":"hmac-sha256:`) {
		t.Error("the username is not hashed")
	}
}
