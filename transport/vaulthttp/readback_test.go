package vaulthttp_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// ok sends a request that must succeed, and returns the response.
func (u *user) ok(method, path, body string, headers ...string) map[string]any {
	u.t.Helper()
	status, response := u.do(method, path, body, headers...)
	if status/100 != 2 {
		u.t.Fatalf("%s %s %s: %d %v", method, path, body, status, response)
	}
	return response
}

func (u *user) hasStatus(want int, method, path, body string) {
	u.t.Helper()
	if status, response := u.do(method, path, body); status != want {
		u.t.Errorf("%s %s %s: got %d %v, want %d", method, path, body, status, response, want)
	}
}

// Terraform's provider compares what it reads with what it wrote, and crashes on a missing list.
func TestSettingsReadBackAsWritten(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u, sdk := newUser(t, c, c.RootToken), clienttest.Connect(t, c.Config)
	u.ok("POST", "sys/mounts/db", `{"type": "database"}`)
	u.ok("POST", "sys/auth/jwt", `{"type": "jwt"}`)
	u.ok("POST", "sys/auth/kubernetes", `{"type": "kubernetes"}`)
	keys, host := fmt.Sprintf(`"jwt_validation_pubkeys": [%q]`, testca.New(t, "keys").PEM()), `"kubernetes_host": "https://kubernetes.example.com"`
	const origin, headers = `"allowed_origins": "*"`, "[Content-Type X-Requested-With X-Vault-AWS-IAM-Server-ID X-Vault-MFA X-Vault-No-Request-Forwarding " +
		"X-Vault-Wrap-Format X-Vault-Wrap-TTL X-Vault-Policy-Override Authorization X-Vault-Token"
	for _, c := range []struct{ path, fields, read, http, grpc string }{
		{"sys/quotas/rate-limit/a", `"rate": 1000, "path": "secret/"`, "path", "secret/", "secret"},
		{"sys/quotas/rate-limit/a", `"rate": 1000, "path": "secret/data/*"`, "path", "secret/data/*", "secret/data"},
		{"sys/quotas/rate-limit/a", `"rate": 1000, "path": "secret/data"`, "path", "secret/data", "secret/data"},
		{"sys/quotas/rate-limit/a", `"rate": 1000, "path": "secret/data"`, "interval", "1", "0"},
		{"sys/quotas/lease-count/a", `"max_leases": 9, "path": "secret/"`, "path", "secret/", "secret"},
		{"sys/mounts/plain", `"type": "kv"`, "options", "<nil>", "map[version:1]"},
		{"sys/mounts/one", `"type": "kv", "options": {"version": "1"}`, "options", "map[version:1]", "map[version:1]"},
		{"db/config/redis", `"plugin_name": "redis", "host": "127.0.0.1", "username": "a", "password": "b", "ca_cert": "0", "verify_connection": false`, "connection_details.ca_cert", "0", "<nil>"},
		{"auth/jwt/config", keys, "namespace_in_state", "true", "true"},
		{"auth/jwt/config", keys + `, "namespace_in_state": false`, "namespace_in_state", "false", "false"},
		{"auth/jwt/config", keys + `, "oidc_response_mode": "query"`, "oidc_response_mode", "query", "query"},
		{"auth/jwt/config", keys + `, "oidc_response_types": ["code"]`, "oidc_response_types", "[code]", "[code]"},
		{"auth/kubernetes/config", host, "pem_keys", "[]", "[]"},
		{"auth/kubernetes/config", host, "disable_iss_validation", "true", "true"},
		{"auth/kubernetes/config", host, "use_annotations_as_alias_metadata", "false", "false"},
		{"auth/kubernetes/config", host + `, "disable_iss_validation": false`, "disable_iss_validation", "false", "false"},
		{"auth/kubernetes/config", host + `, "issuer": "kubernetes"`, "issuer", "kubernetes", "kubernetes"},
		{"sys/config/cors", origin + `, "allowed_headers": "X-Trace"`, "allowed_headers", headers + " X-Trace]", headers + " X-Vault-Namespace X-Trace]"},
		{"sys/config/cors", origin + `, "allowed_headers": "X-Vault-Namespace"`, "allowed_headers", headers + " X-Vault-Namespace]", headers + " X-Vault-Namespace]"},
	} {
		u.ok("POST", c.path, "{"+c.fields+"}")
		if got := at(u.ok("GET", c.path, ""), "data."+c.read); got != c.http {
			t.Errorf("%s of %s over HTTP: got %s, want %s", c.read, c.path, got, c.http)
		}
		var fields map[string]any
		text, err := sdk.Call(t.Context(), "read", c.path, nil)
		if err != nil || json.Unmarshal(text, &fields) != nil || at(fields, c.read) != c.grpc {
			t.Errorf("%s of %s over gRPC: got %s, %v; want %s", c.read, c.path, at(fields, c.read), err, c.grpc)
		}
	}
	u.ok("POST", "sys/mounts/plain/tune", `{"options": {"version": "1"}}`)
	if got := at(u.ok("GET", "sys/mounts", ""), "data.plain/.options.version"); got != "1" {
		t.Errorf("the version that was set later reads back as %s", got)
	}
	for _, c := range []struct{ path, fields, warning string }{
		{"auth/jwt/config", keys + `, "oidc_response_mode": "form_post"`, "oidc_response_mode"},
		{"auth/jwt/config", keys + `, "oidc_response_types": "id_token"`, "oidc_response_types"},
		{"auth/kubernetes/config", host + `, "pem_keys": "key"`, "pem_keys"},
		{"auth/kubernetes/config", host + `, "issuer": "kubernetes"`, "issuer"},
		{"auth/kubernetes/config", host + `, "disable_iss_validation": false`, "issuer"},
	} {
		if got := at(u.ok("POST", c.path, "{"+c.fields+"}"), "warnings"); !strings.Contains(got, c.warning) {
			t.Errorf("%s has no effect, and the warnings are %s", c.warning, got)
		}
	}
}

// Terraform tracks a wrapped secret ID by the accessor of its wrapping token, or by its own.
func TestAccessorsOfAWrappedSecretID(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	u.ok("POST", "sys/auth/approle", `{"type": "approle"}`)
	u.ok("POST", "auth/approle/role/app", `{}`)
	for _, end := range []string{"unwrap", "revoke"} {
		info := u.ok("POST", "auth/approle/role/app/secret-id", "", "X-Vault-Wrap-TTL: 1h")["wrap_info"]
		accessor, token := fmt.Sprintf(`{"accessor": %q}`, at(info, "accessor")), fmt.Sprintf(`{"token": %q}`, at(info, "token"))
		u.hasStatus(200, "POST", "auth/approle/role/app/secret-id-accessor/lookup", fmt.Sprintf(`{"secret_id_accessor": %q}`, at(info, "wrapped_accessor")))
		if got := u.ok("POST", "auth/token/lookup-accessor", accessor); at(got, "data.creation_ttl") != "3600" || at(got, "data.id") != "" {
			t.Errorf("the wrapping token is %v", got)
		}
		if end == "unwrap" {
			u.ok("POST", "sys/wrapping/unwrap", token)
		} else {
			u.ok("POST", "auth/token/revoke-accessor", accessor)
		}
		u.hasStatus(400, "POST", "sys/wrapping/unwrap", token)
		if _, got := u.do("POST", "auth/token/lookup-accessor", accessor); !strings.Contains(at(got, "errors.0"), "invalid accessor") {
			t.Errorf("after %s: %v", end, got)
		}
	}
}

// A client that deleted the old ID deleted the entity that it was merged into.
func TestMergedEntityIsGone(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	old, kept := at(u.ok("POST", "identity/entity", `{"name": "old"}`), "data.id"), at(u.ok("POST", "identity/entity", `{"name": "kept"}`), "data.id")
	u.ok("POST", "identity/entity/merge", fmt.Sprintf(`{"from_entity_ids": [%q], "to_entity_id": %q}`, old, kept))
	u.hasStatus(404, "GET", "identity/entity/id/"+old, "")
	u.hasStatus(400, "POST", "identity/entity/id/"+old, `{"disabled": true}`)
	u.hasStatus(400, "POST", "identity/entity", fmt.Sprintf(`{"id": %q, "disabled": true}`, old))
	u.hasStatus(204, "POST", "identity/lookup/entity", fmt.Sprintf(`{"id": %q}`, old))
	u.hasStatus(204, "DELETE", "identity/entity/id/"+old, "")
	u.hasStatus(204, "POST", "identity/entity/batch-delete", fmt.Sprintf(`{"entity_ids": [%q, "none"]}`, old))
	if got := u.ok("GET", "identity/entity/id/"+kept, ""); at(got, "data.disabled") != "false" {
		t.Errorf("the remaining entity has changed: %v", got)
	}
	if text, err := clienttest.Connect(t, c.Config).Call(t.Context(), "read", "identity/entity/id/"+old, nil); err != nil || !strings.Contains(string(text), kept) {
		t.Errorf("over gRPC: %s, %v", text, err)
	}
}

// Unseal scripts send every share to every node.
func TestRepeatedUnsealShare(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 2)
	u, sdk := newUser(t, c, c.RootToken), clienttest.Connect(t, c.Config)
	twice := func(path, field string, shares []string) {
		t.Helper()
		for i, share := range shares {
			for range 2 { // once on each node
				got := u.ok("PUT", path, fmt.Sprintf(`{"key": %q}`, share))
				if last := i == len(shares)-1; at(got, field+"sealed") != fmt.Sprint(!last) || !last && at(got, field+"progress") != fmt.Sprint(i+1) {
					t.Fatalf("%s after %d shares: %v", path, i+1, got)
				}
			}
			if i > 0 {
				continue
			}
			var err error
			if field == "" {
				_, err = sdk.Sys().Unseal(t.Context(), &conclavev1.UnsealRequest{Share: []byte(share)})
			} else {
				_, err = sdk.Call(t.Context(), "write", "sys/namespaces-unseal/team", map[string]string{"share": share})
			}
			if err == nil || !strings.Contains(err.Error(), "already entered") {
				t.Errorf("the same share over gRPC: %v", err)
			}
		}
	}
	u.ok("POST", "sys/namespaces/team", "")
	made := u.ok("POST", "sys/namespaces-shares/team", `{"shares": 2, "threshold": 2}`)
	u.ok("POST", "sys/namespaces-shares/team", fmt.Sprintf(`{"confirmation": %q}`, at(made, "data.confirmation")))
	u.ok("POST", "sys/namespaces/team/seal", "")
	twice("sys/namespaces/team/unseal", "data.", []string{at(made, "data.shares.0"), at(made, "data.shares.1")})

	u.ok("PUT", "sys/seal", "")
	testwait.Eventually(t, func() error {
		for range u.nodes {
			if got := u.ok("GET", "sys/seal-status", ""); at(got, "sealed") != "true" {
				return fmt.Errorf("a node is not sealed: %v", got)
			}
		}
		return nil
	})
	twice("sys/unseal", "", []string{string(c.Shares[0]), string(c.Shares[1]), string(c.Shares[2])})
}

// Clients such as hvac send the parameters of a path in the body as well.
func TestBodyMayRepeatThePath(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	for _, kind := range []string{"approle", "aws", "userpass", "cert", "jwt", "kubernetes"} {
		u.ok("POST", "sys/auth/"+kind, fmt.Sprintf(`{"type": %q, "path": %[1]q}`, kind))
	}
	accessor := at(u.ok("GET", "sys/auth/userpass", ""), "data.accessor")
	create := func(path, body string) string { return at(u.ok("POST", "identity/"+path, body), "data.id") }
	entity, group := create("entity", `{}`), create("group", `{"type": "external"}`)
	alias := func(of string) string {
		return fmt.Sprintf(`{"name": "a", "canonical_id": %q, "mount_accessor": %q}`, of, accessor)
	}
	for _, c := range [][2]string{
		{"sys/mounts/:path=db", `"type": "database"`},
		{"sys/mounts/:path=db/tune", `"description": "a"`},
		{"sys/auth/:path=cert/tune", `"description": "a"`},
		{"sys/policy/:name=a", `"policy": "# none"`},
		{"sys/policies/acl/:name=a", `"policy": "# none"`},
		{"sys/policies/password/:name=a", `"policy": "length = 20\nrule \"charset\" {\ncharset = \"abcdefghij0123456789\"\n}"`},
		{"sys/namespaces/:path=team", ""},
		{"sys/quotas/rate-limit/:name=a", `"rate": 1000, "path": "db/"`},
		{"sys/quotas/lease-count/:name=a", `"max_leases": 1000`},
		{"sys/audit/:path=file", `"type": "file", "options": {"file_path": "discard"}`},
		{"sys/audit-hash/:path=file", `"input": "a"`},
		{"sys/tools/hash/:algorithm=sha2-512", `"input": "YQ=="`},
		{"sys/tools/hash/:urlalgorithm=sha2-512", `"input": "YQ=="`},
		{"sys/tools/random/:source=platform/:bytes=16", ""},
		{"sys/tools/random/:urlbytes=16", ""},
		{"sys/locked-users/:mount_accessor=" + accessor + "/unlock/:alias_identifier=a", ""},
		{":mount_point=secret/data/:path=a", `"data": {"a": "b"}`},
		{"secret/metadata/:path=a", `"max_versions": 3`},
		{"secret/delete/:path=a", `"versions": [1]`},
		{"secret/undelete/:path=a", `"versions": [1]`},
		{"secret/destroy/:path=a", `"versions": [1]`},
		{"db/config/:name=a", `"plugin_name": "postgresql-database-plugin", "connection_url": "postgresql://db.example.com/a", "username": "a", "password": "b", "verify_connection": false`},
		{"db/roles/:name=a", `"db_name": "a", "creation_statements": "CREATE ROLE \"{{name}}\" PASSWORD '{{password}}'"`},
		{"auth/token/roles/:role_name=a", ""},
		{"auth/token/create/:role_name=a", `"policies": "a"`},
		{"auth/approle/role/:role_name=a", ""},
		{"auth/approle/role/:role_name=a/role-id", `"role_id": "a"`},
		{"auth/approle/role/:role_name=a/secret-id", ""},
		{"auth/approle/role/:role_name=a/policies", `"token_policies": "a"`},
		{"auth/userpass/users/:username=a", `"password": "a long test passphrase"`},
		{"auth/userpass/users/:username=a/password", `"password": "another test passphrase"`},
		{"auth/userpass/users/:username=a/policies", `"token_policies": "a"`},
		{"auth/cert/certs/:name=a", fmt.Sprintf(`"certificate": %q`, testca.New(t, "ca").PEM())},
		{"auth/jwt/role/:name=a", `"role_type": "jwt", "user_claim": "sub", "bound_subject": "a"`},
		{"auth/kubernetes/role/:name=a", `"bound_service_account_names": "a", "bound_service_account_namespaces": "a"`},
		{"auth/aws/role/:role=a", `"bound_iam_principal_arn": "arn:aws:iam::123456789012:role/a", "resolve_aws_unique_ids": false`},
		{"auth/aws/config/sts/:account_id=123456789012", `"sts_role": "arn:aws:iam::123456789012:role/a"`},
		{"identity/oidc/key/:name=a", `"algorithm": "ES256"`},
		{"identity/entity/id/:id=" + entity, ""},
		{"identity/entity/name/:name=b", ""},
		{"identity/group/id/:id=" + group, ""},
		{"identity/group/name/:name=b", ""},
		{"identity/entity-alias/id/:id=" + create("entity-alias", alias(entity)), ""},
		{"identity/group-alias/id/:id=" + create("group-alias", alias(group)), ""},
	} {
		segments, fields := strings.Split(c[0], "/"), []string{c[1]}
		for i, segment := range segments {
			if name, value, ok := strings.Cut(segment, "="); ok {
				segments[i], fields = value, append(fields, fmt.Sprintf("%q: %q", name[1:], value))
			}
		}
		body := "{" + strings.TrimPrefix(strings.Join(fields, ","), ",") + "}"
		status, response := u.do("POST", strings.Join(segments, "/"), body)
		// The name is not locked out, so unlocking it has warnings in any case.
		if status/100 != 2 || strings.Contains(at(response, "warnings"), "ignored") && !strings.Contains(c[0], "/unlock/") {
			t.Errorf("%s: %d %v", c[0], status, response)
		}
	}
}
