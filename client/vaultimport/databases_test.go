package vaultimport_test

import (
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
