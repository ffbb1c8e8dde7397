package vaultimport_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

// The name of a policy or an auth method says nothing about what it is in the cluster. A role that
// came to another policy of the name got its rights, and one that came to a method which trusts
// somebody else let their callers in.
func TestImportIntoAClusterThatHasOtherThings(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	for _, x := range []struct {
		path  string
		input map[string]any
	}{
		{"sys/policies/acl/app", map[string]any{"policy": `path "secret/*" { capabilities = ["read", "update"] }`}},
		{"sys/policies/acl/less", map[string]any{"policy": `path "secret/data/less" { capabilities = ["read"] }`}},
		{"sys/policies/acl/open", map[string]any{"policy": `path "secret/data/open" { capabilities = ["read"] }`}},
		{"sys/auth/pods", map[string]any{"type": "kubernetes"}},
		{"auth/pods/config", map[string]any{"kubernetes_host": "https://ours.example", "token_reviewer_jwt": "a.b.c"}},
		{"sys/auth/same", map[string]any{"type": "kubernetes"}},
		{"auth/same/config", map[string]any{"kubernetes_host": "https://theirs.example", "token_reviewer_jwt": "a.b.c"}},
	} {
		if _, err := to.Call(t.Context(), "write", x.path, x.input); err != nil {
			t.Fatalf("%s: %v", x.path, err)
		}
	}
	const pod = `{"bound_service_account_names": ["a"], "bound_service_account_namespaces": ["b"], "token_policies": ["less"]}`
	r := run(t, vault(t, map[string]string{
		"sys/mounts":                `{}`,
		"sys/auth":                  `{"pods/": {"type": "kubernetes"}, "same/": {"type": "kubernetes"}, "new/": {"type": "approle"}}`,
		"sys/mounts/auth/pods/tune": tuned,
		"sys/mounts/auth/same/tune": tuned,
		"sys/mounts/auth/new/tune":  tuned,
		"auth/pods/config":          `{"kubernetes_host": "https://theirs.example", "token_reviewer_jwt_set": true}`,
		"auth/same/config":          `{"kubernetes_host": "https://theirs.example", "token_reviewer_jwt_set": true}`,
		"auth/pods/role/a":          pod,
		"auth/same/role/a":          pod,
		"auth/new/role/app":         `{"token_policies": ["app"]}`,
		"auth/new/role/less":        `{"token_policies": ["less"]}`,
		"auth/new/role/open":        `{"token_policies": ["open"]}`,
		"auth/new/role/hidden":      `{"token_policies": ["hidden"]}`,
		"sys/policies/acl/app":      `{"policy": "path \"secret/data/app\" { capabilities = [\"read\"] }"}`,
		"sys/policies/acl/less":     `{"policy": "path \"secret/data/less\" { capabilities = [\"read\", \"update\"] }"}`,
		"sys/policies/acl/open":     `{"policy": "path \"secret/data/open\" { capabilities = [\"read\"] }\npath \"secret/data/pay\" { capabilities = [\"deny\"] }"}`,
		"sys/policies/acl/hidden":   forbidden,
	}), to)
	if d := cmp.Diff([]string{
		"auth/new/role/app", "auth/new/role/hidden", "auth/new/role/open", "auth/pods/config", "auth/pods/role",
		"sys/policies/acl/app", "sys/policies/acl/hidden", "sys/policies/acl/less", "sys/policies/acl/open",
	}, paths(r)); d != "" {
		t.Errorf("what stays behind: %v\n%s", r.Left, d)
	}
	if r.Copied["roles"] != 2 {
		t.Errorf("it copied %v", r.Copied)
	}
	if got := read(t, to, "auth/pods/config")["kubernetes_host"]; got != "https://ours.example" {
		t.Errorf("the cluster now trusts %v", got)
	}
}

// Every token has the policy default, so what that denies at the source is denied to each role.
func TestImportKeepsWhatThePolicyDefaultDenies(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	post(t, to, "secret/data/mine", `{"data": {"a": "b"}}`) // so the cluster keeps its own policy
	r := run(t, vault(t, map[string]string{
		"sys/mounts":               `{}`,
		"sys/auth":                 `{"new/": {"type": "approle"}}`,
		"sys/mounts/auth/new/tune": tuned,
		"auth/new/role/a":          `{"token_ttl": 60}`,
		"sys/policies/acl/default": `{"policy": "path \"secret/data/pay\" { capabilities = [\"deny\"] }"}`,
	}), to)
	if d := cmp.Diff([]string{"auth/new/role/a", "sys/policies/acl/default"}, paths(r)); d != "" {
		t.Errorf("what stays behind: %v\n%s", r.Left, d)
	}
}

// One folder that the token may not read ended the import, if something else kept its content
// behind.
func TestImportGoesOnPastWhatItMayNotRead(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	if _, err := to.Call(t.Context(), "write", "sys/auth/people", map[string]any{"type": "userpass"}); err != nil {
		t.Fatal(err)
	}
	answers := map[string]string{
		"sys/mounts": `{}`,
		"sys/auth": `{"people/": {"type": "userpass", "accessor": "auth_userpass_1"}, "devices/": {"type": "cert", "accessor": "auth_cert_1"},
			"staff/": {"type": "userpass", "accessor": "auth_userpass_2"}}`,
		"sys/mounts/auth/people/tune":  tuned,
		"sys/mounts/auth/devices/tune": tuned,
		"sys/mounts/auth/staff/tune":   tuned,
		"auth/people/users":            forbidden,
		"auth/devices/crls":            forbidden,
	}
	source := vault(t, answers)
	if d := cmp.Diff([]string{"auth/devices", "auth/people"}, paths(run(t, source, to))); d != "" {
		t.Errorf("an import leaves behind:\n%s", d)
	}
	answers["identity/mfa/login-enforcement/a"], answers["auth/staff/users/ann"] = forbidden, `{"token_type": "default"}`
	run(t, source, to)
	if read(t, to, "auth/staff/users/ann")["totp_required"] != true {
		t.Error("ann may have needed a second factor, and needs none")
	}
}
