package vaultimport_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

// The answers are those of Vault 2.0.1.
func TestImportOfDatabases(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	answers := map[string]string{
		"sys/mounts": `{"database/": {"type": "database", "description": "", "options": null, "config": {"default_lease_ttl": 0, "force_no_cache": false, "max_lease_ttl": 0}}}`,
		"sys/auth":   `{}`,
		"database/config/pg": `{"allowed_roles": ["*"], "connection_details": {"connection_url": "postgresql://{{username}}:{{password}}@db.example:5432/app", "username": "vault"},
			"disable_automated_rotation": false, "password_policy": "", "plugin_name": "postgresql-database-plugin", "plugin_version": "", "root_credentials_rotate_statements": [],
			"rotation_period": 0, "rotation_policy": "", "rotation_schedule": "", "rotation_window": 0, "skip_static_role_import_rotation": false, "verify_connection": true}`,
		"database/roles/ro": `{"creation_statements": ["CREATE ROLE \"{{name}}\" LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}'"], "credential_type": "password",
			"db_name": "pg", "default_ttl": 3600, "max_ttl": 86400, "renew_statements": [], "revocation_statements": [], "rollback_statements": []}`,
		"database/static-roles/app": `{"db_name": "pg", "username": "app", "rotation_period": 86400}`,
	}
	r := run(t, vault(t, answers), to)
	if r.Copied["connections"] != 1 || r.Copied["roles"] != 1 {
		t.Errorf("it copied %v, and left %v", r.Copied, r.Left)
	}
	for path, want := range map[string]map[string]any{
		"database/config/pg": {"allowed_roles": []any{"*"}},
		"database/roles/ro":  {"db_name": "pg", "default_ttl": 3600.0, "max_ttl": 86400.0},
	} {
		got := read(t, to, path)
		for name, value := range want {
			if d := cmp.Diff(value, got[name]); d != "" {
				t.Errorf("%s of %s:\n%s", name, path, d)
			}
		}
	}
	if d := cmp.Diff([]string{"database/config/pg", "database/static-roles/app"}, paths(r)); d != "" {
		t.Errorf("what stays behind: %v\n%s", r.Left, d)
	}
	if again := run(t, vault(t, answers), to); len(again.Copied) != 0 || again.Present["connections"] != 1 || again.Present["roles"] != 1 {
		t.Errorf("an import again copies %v, finds %v, and leaves %v: %v", again.Copied, again.Present, again.Left, read(t, to, "database/config/pg"))
	}
}

// Vault 2.0.1 parses a connection_url as a URL before it shows it: it percent-encodes what has no
// scheme, and redacts a password.
func TestImportOfConnectionURLs(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	const escaped = "postgresql://{{username}}:{{password}}@db.example/my%20shop"
	cases := map[string]struct{ plugin, shown, want string }{
		"keywords": {"postgresql", "host=db%20port=5432%20user=%7B%7Busername%7D%7D%20password=%7B%7Bpassword%7D%7D%20dbname=shop", "host=db port=5432 user={{username}} password={{password}} dbname=shop"},
		"quoted":   {"postgresql", "host=db%20dbname=%27my%20shop%27", "host=db dbname='my shop'"},
		"raw":      {"postgresql", "host=::1 dbname=100%25", "host=::1 dbname=100%25"},
		"url":      {"postgresql", escaped, escaped},
		"mysql":    {"mysql", "%7B%7Busername%7D%7D@tcp%28db%29/shop?timeout=5s", "{{username}}@tcp(db)/shop?timeout=5s"},
		"redacted": {"postgresql", "postgresql://vault:xxxxx@db.example/shop", ""},
		"literal":  {"postgresql", "host=db%20user=vault%20password=literal", ""},
	}
	answers := map[string]string{"sys/mounts": `{"database/": {"type": "database"}}`, "sys/auth": `{}`}
	for name, c := range cases {
		answers["database/config/"+name] = fmt.Sprintf(`{"plugin_name": "%s-database-plugin", "connection_details": {"connection_url": %q, "username": "vault", "max_connection_lifetime": "300s"}}`, c.plugin, c.shown)
	}
	reasons := map[string]string{}
	for _, left := range run(t, vault(t, answers), to).Left {
		reasons[left.Path] = left.Reason
	}
	for name, c := range cases {
		path := "database/config/" + name
		if rejected := strings.Contains(reasons[path], "must not contain a password"); rejected != (c.want == "") || !rejected && !strings.Contains(reasons[path], "password cannot be read") {
			t.Errorf("%s: %s", name, reasons[path])
		} else if !rejected {
			if got := read(t, to, path)["connection_details"].(map[string]any)["connection_url"]; got != c.want {
				t.Errorf("%s is imported as %q, want %q", name, got, c.want)
			}
		}
	}
	if again := run(t, vault(t, answers), to); again.Present["connections"] != 5 {
		t.Errorf("a second import finds %v, and reports %v", again.Present, again.Left)
	}
}

// Terraform's provider writes the CA "0" for Redis, and Vault returns statements as they were
// written.
func TestImportOfRedisAsTerraformWritesIt(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	answers := map[string]string{
		"sys/mounts": `{"database/": {"type": "database"}}`, "sys/auth": `{}`,
		"database/config/redis": `{"plugin_name": "redis-database-plugin", "connection_details": {"host": "127.0.0.1", "port": 6379, "username": "vault", "ca_cert": "0"}}`,
		"database/roles/app":    `{"db_name": "redis", "creation_statements": ["[\"~app:*\",\"+@read\"]"], "credential_type": "password"}`,
	}
	run(t, vault(t, answers), to)
	if again := run(t, vault(t, answers), to); again.Present["connections"] != 1 || again.Present["roles"] != 1 {
		t.Errorf("a second import finds %v, and reports %v", again.Present, again.Left)
	}
}
