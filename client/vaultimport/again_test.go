package vaultimport_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

// What was done here since the last import was listed again: secrets that were written, and
// policies that were changed. Users without passwords and roles without secret ids were listed once
// alone.
func TestImportAgain(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	source := vault(t, map[string]string{
		"sys/mounts":                   `{}`,
		"sys/auth":                     `{"pods/": {"type": "kubernetes"}, "people/": {"type": "userpass", "accessor": "auth_userpass_1"}, "apps/": {"type": "approle"}}`,
		"sys/mounts/auth/pods/tune":    tuned,
		"sys/mounts/auth/people/tune":  tuned,
		"sys/mounts/auth/apps/tune":    tuned,
		"auth/pods/config":             `{"kubernetes_host": "https://a.example", "token_reviewer_jwt_set": true}`,
		"auth/people/users/ann":        `{"token_policies": ["app"], "token_type": "default"}`,
		"auth/apps/role/a":             `{"token_policies": ["app"], "token_type": "default", "bind_secret_id": true}`,
		"identity/group/id/1":          `{"id": "1", "name": "staff", "type": "internal", "policies": ["app"], "member_entity_ids": ["2"]}`,
		"identity/entity/id/2":         `{"id": "2", "name": "ann", "policies": ["app"], "aliases": [{"name": "ann", "mount_accessor": "auth_userpass_1"}]}`,
		"auth/apps/role/a/secret-id/1": `{}`,
		"sys/policies/acl/app":         `{"policy": "path \"secret/data/app\" { capabilities = [\"read\"] }"}`,
	})
	if d := cmp.Diff([]string{"auth/apps/role", "auth/people/users", "auth/pods/config"}, paths(run(t, source, to))); d != "" {
		t.Errorf("the first import leaves behind:\n%s", d)
	}
	if d := cmp.Diff([]string{"auth/apps/role", "auth/people/users", "auth/pods/config"}, paths(run(t, source, to))); d != "" {
		t.Errorf("the second import, before anything was done, leaves behind:\n%s", d)
	}
	for path, input := range map[string]map[string]any{
		"auth/apps/role/a/secret-id": {},
		"auth/people/users/ann":      {"password": "violet sofa in the rain"},
		"auth/pods/config":           {"kubernetes_host": "https://a.example", "token_reviewer_jwt": "a.b.c"},
		"sys/policies/acl/app":       {"policy": `path "secret/*" { capabilities = ["read"] }`},
	} {
		if _, err := to.Call(t.Context(), "write", path, input); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	r := run(t, source, to)
	if d := cmp.Diff([]string{"sys/policies/acl/app"}, paths(r)); d != "" {
		t.Errorf("the third import leaves behind: %v\n%s", r.Left, d)
	}
}

// A user was not imported if the placeholder password happened to contain the username.
func TestImportAcceptsEveryUsername(t *testing.T) {
	t.Parallel()
	answers := map[string]string{
		"sys/mounts":                  `{}`,
		"sys/auth":                    `{"people/": {"type": "userpass"}}`,
		"sys/mounts/auth/people/tune": tuned,
	}
	for _, name := range []string{"aa1", "a1-", "aa1-"} { // the fixed characters of the placeholder
		answers["auth/people/users/"+name] = `{"token_type": "default"}`
	}
	r := run(t, vault(t, answers), clienttest.New(t))
	if d := cmp.Diff([]string{"auth/people/users"}, paths(r)); d != "" || r.Copied["roles"] != 3 {
		t.Errorf("the import has copied %v and skipped %v", r.Copied, r.Left)
	}
}

// The copy of an entity without aliases was taken for another one as soon as the cluster had its
// group, if that denies something. So both were listed as different.
func TestImportKnowsEntitiesWithoutAliasesAgain(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	answers := map[string]string{
		"sys/mounts":              `{}`,
		"sys/policies/acl/no-pay": `{"policy": "path \"secret/data/pay\" { capabilities = [\"deny\"] }"}`,
		"identity/entity/id/1":    `{"id": "1", "name": "ann"}`,
		"identity/group/id/2":     `{"id": "2", "name": "guests", "type": "internal", "policies": ["no-pay"], "member_entity_ids": ["1"]}`,
	}
	source := vault(t, answers)
	for range 2 {
		if r := run(t, source, to); len(r.Left) > 0 {
			t.Errorf("an import leaves behind: %v", r.Left)
		}
	}
	answers["identity/entity/id/1"] = `{"id": "1", "name": "ann", "disabled": true}`
	run(t, source, to)
	if read(t, to, "identity/entity/name/ann")["disabled"] != true {
		t.Error("ann was disabled at the source since, and is enabled")
	}
}

// Times of deletion count in whole seconds here, and were rounded down: what was to last half a
// second more was gone already, and what was to last half a second stayed for ever.
func TestImportDeletesNothingEarly(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	now := time.Now().Truncate(time.Second)
	run(t, vault(t, map[string]string{
		"sys/mounts":    `{"secret/": {"type": "kv", "options": {"version": "2"}}}`,
		"secret/config": `{"delete_version_after": "1h0m0.5s"}`,
		"secret/metadata/a": fmt.Sprintf(`{"delete_version_after": "500ms", "versions": {"1": {"created_time": %q, "deletion_time": %q}}}`,
			now.Format(time.RFC3339Nano), now.Add(time.Hour+time.Second/2).Format(time.RFC3339Nano)),
		"secret/data/a": `{"data": {"b": "c"}}`,
	}), to)
	for path, want := range map[string]string{"secret/config": "1h0m1s", "secret/metadata/a": "1s"} {
		if got := read(t, to, path)["delete_version_after"]; got != want {
			t.Errorf("delete_version_after of %s is %v, want %s", path, got, want)
		}
	}
	about, err := to.KV("secret").Describe(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	if want := now.Add(time.Hour + time.Second); len(about.Versions) != 1 || !about.Versions[0].Deleted.Equal(want) {
		t.Errorf("the versions %+v go before %s", about.Versions, want)
	}
}
