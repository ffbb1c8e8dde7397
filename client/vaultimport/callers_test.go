package vaultimport_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/client/vaultimport"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// Aliases and external groups went to the auth method with the same path, whomever that trusts. So
// callers of another provider got the entities, groups and policies of their namesakes.
func TestImportGivesNothingToOtherCallers(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	write := func(path string, input map[string]any) {
		t.Helper()
		if _, err := to.Call(t.Context(), "write", path, input); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	text := func(v any) string {
		out, _ := json.Marshal(v) // text always encodes
		return string(out)
	}
	ourKey, theirKey := publicKey(t), publicKey(t)
	ourCA, theirCA := string(testca.New(t, "ours").PEM()), string(testca.New(t, "theirs").PEM())
	const password = "violet sofa in the rain"
	for _, at := range []string{"sso", "same-sso"} {
		write("sys/auth/"+at, map[string]any{"type": "jwt"})
	}
	for _, at := range []string{"devices", "same-devices"} {
		write("sys/auth/"+at, map[string]any{"type": "cert"})
	}
	write("sys/auth/pods", map[string]any{"type": "kubernetes"})
	write("sys/auth/people", map[string]any{"type": "userpass"})
	write("sys/auth/apps", map[string]any{"type": "approle"})
	write("auth/sso/config", map[string]any{"jwt_validation_pubkeys": []string{ourKey}})
	write("auth/same-sso/config", map[string]any{"jwt_validation_pubkeys": []string{theirKey}})
	write("auth/pods/config", map[string]any{"kubernetes_host": "https://ours.example"})
	write("auth/devices/certs/a", map[string]any{"certificate": ourCA})
	write("auth/same-devices/certs/a", map[string]any{"certificate": theirCA})
	write("auth/people/users/people", map[string]any{"password": password})
	write("auth/apps/role/a", map[string]any{})
	write("auth/apps/role/a/role-id", map[string]any{"role_id": "apps"})
	write("auth/token/roles/a", map[string]any{"allowed_entity_aliases": []string{"token"}})

	types := map[string]string{
		"sso": "jwt", "same-sso": "jwt", "pods": "kubernetes", "devices": "cert", "same-devices": "cert", "people": "userpass", "apps": "approle", "token": "token",
		"new": "userpass",
	}
	methods := map[string]any{}
	answers := map[string]string{
		"sys/mounts":                `{}`,
		"auth/sso/config":           fmt.Sprintf(`{"jwt_validation_pubkeys": [%s]}`, text(theirKey)),
		"auth/same-sso/config":      fmt.Sprintf(`{"jwt_validation_pubkeys": [%s]}`, text(theirKey)),
		"auth/pods/config":          `{"kubernetes_host": "https://theirs.example"}`,
		"auth/devices/certs/a":      fmt.Sprintf(`{"certificate": %s}`, text(theirCA)),
		"auth/same-devices/certs/a": fmt.Sprintf(`{"certificate": %s}`, text(theirCA)),
		"sys/policies/acl/pay":      `{"policy": "path \"secret/data/pay\" { capabilities = [\"read\"] }"}`,
	}
	for at, kind := range types { // each knows an entity by the name of the method, and one that is disabled
		methods[at+"/"] = map[string]string{"type": kind, "accessor": "accessor_" + at}
		answers["sys/mounts/auth/"+at+"/tune"] = tuned
		answers["identity/entity/id/"+at] = fmt.Sprintf(
			`{"id": %q, "name": %[1]q, "policies": ["pay"], "aliases": [{"name": %[1]q, "mount_accessor": "accessor_%[1]s", "mount_type": %q, "mount_path": "auth/%[1]s/"}]}`, at, kind)
		answers["identity/entity/id/gone-"+at] = fmt.Sprintf(
			`{"id": "gone-%s", "name": "gone-%[1]s", "disabled": true, "policies": ["pay"], "aliases": [{"name": "gone-%[1]s", "mount_accessor": "accessor_%[1]s"}]}`, at)
	}
	answers["sys/auth"] = text(methods)
	for _, at := range []string{"sso", "same-sso"} {
		answers["identity/group/id/"+at] = fmt.Sprintf(`{"id": %q, "name": %[1]q, "type": "external", "policies": ["pay"], "alias": {"name": "payers", "mount_accessor": "accessor_%[1]s"}}`, at)
	}
	answers["identity/group/id/all"] = `{"id": "all", "name": "all", "type": "internal", "policies": ["pay"], "member_entity_ids": ["people", "gone-people", "new"]}`
	source := vault(t, answers)

	first := run(t, source, to)
	same := []string{"new", "same-devices", "same-sso"}
	for at := range types {
		alias := map[string]any{"alias_name": at, "alias_mount_accessor": read(t, to, "sys/auth")[at+"/"].(map[string]any)["accessor"]}
		if _, err := to.Call(t.Context(), "write", "identity/lookup/entity", alias); (err == nil) != slices.Contains(same, at) {
			t.Errorf("the entity of a caller of %s: %v", at, err)
		}
		alias["alias_name"] = "gone-" + at
		out, err := to.Call(t.Context(), "write", "identity/lookup/entity", alias)
		var gone struct {
			Disabled bool
			Policies []string
		}
		if err != nil || json.Unmarshal(out, &gone) != nil || !gone.Disabled || len(gone.Policies) > 0 != slices.Contains(same, at) {
			t.Errorf("who is disabled at the source is %s in %s: %v", out, at, err)
		}
		told := slices.ContainsFunc(first.Left, func(l vaultimport.Left) bool {
			return l.Path == "identity/entity/name/"+at && strings.Contains(l.Reason, "run the import again")
		})
		if told == slices.Contains(same, at) {
			t.Errorf("the alias of %s is told as left out: %v", at, told)
		}
	}
	if _, err := to.Call(t.Context(), "read", "identity/group/name/sso", nil); err == nil || !slices.Contains(paths(first), "identity/group/name/sso") {
		t.Errorf("callers of another provider get an external group: %v", first.Left)
	}
	if group := read(t, to, "identity/group/name/same-sso"); group["alias"].(map[string]any)["name"] != "payers" {
		t.Errorf("the group of the same provider is %v", group)
	}

	again := run(t, source, to)
	if d := cmp.Diff(first.Left, again.Left); d != "" || len(again.Copied) > 0 {
		t.Errorf("a second import copies %v, and leaves out something else:\n%s", again.Copied, d)
	}
	// The next step that it names.
	write("sys/auth/people/tune", map[string]any{"imported_from": "accessor_people"})
	run(t, source, to)
	if e := owner(t, to, "people", "people"); e.Name != "people" || e.Disabled {
		t.Errorf("once the users are known to be the same, people is %+v", e)
	}
}

// Users were copied to an auth method that may know somebody else by their names, but not their
// aliases. So they could log in as new entities, without the policies that had denied them
// something. And whoever had the name of a disabled entity there was disabled, too.
func TestImportKeepsUsersAndTheirEntitiesTogether(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	write := func(path string, input map[string]any) {
		t.Helper()
		if _, err := to.Call(t.Context(), "write", path, input); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	write("sys/auth/people", map[string]any{"type": "userpass"})
	write("auth/people/users/bob", map[string]any{"password": "violet sofa in the rain"})
	write("identity/entity", map[string]any{"name": "bob"})
	write("identity/entity-alias", map[string]any{
		"name": "bob", "canonical_id": read(t, to, "identity/entity/name/bob")["id"], "mount_accessor": read(t, to, "sys/auth/people")["accessor"],
	})
	source := vault(t, map[string]string{
		"sys/mounts":                  `{}`,
		"sys/auth":                    `{"people/": {"type": "userpass", "accessor": "auth_userpass_1"}}`,
		"sys/mounts/auth/people/tune": tuned,
		"auth/people/users/ann":       `{"token_policies": ["pay"], "token_type": "default"}`,
		"sys/policies/acl/pay":        `{"policy": "path \"secret/*\" { capabilities = [\"read\"] }"}`,
		"sys/policies/acl/no-pay":     `{"policy": "path \"secret/data/pay\" { capabilities = [\"deny\"] }"}`,
		"identity/entity/id/1":        `{"id": "1", "name": "ann", "policies": ["no-pay"], "aliases": [{"name": "ann", "mount_accessor": "auth_userpass_1"}]}`,
		"identity/entity/id/2":        `{"id": "2", "name": "bob", "disabled": true, "aliases": [{"name": "bob", "mount_accessor": "auth_userpass_1"}]}`,
	})

	r := run(t, source, to)
	if _, err := to.Call(t.Context(), "read", "auth/people/users/ann", nil); err == nil || !slices.Contains(paths(r), "auth/people/users") {
		t.Errorf("ann is a user without her entity: %v", r.Left)
	}
	if owner(t, to, "people", "bob").Disabled || !r.Left[0].Urgent || !strings.Contains(r.Left[0].Reason, "disabled=true") {
		t.Errorf("bob, perhaps somebody else, is disabled, or not listed first: %v", r.Left)
	}
	write("sys/auth/people/tune", map[string]any{"imported_from": "auth_userpass_1"}) // the next step that it names
	r = run(t, source, to)
	if e := owner(t, to, "people", "ann"); e.Name != "ann" || r.Copied["roles"] != 1 {
		t.Errorf("once the users are known to be the same, ann is %+v: %v", e, r.Left)
	}
	if !owner(t, to, "people", "bob").Disabled {
		t.Errorf("once the users are known to be the same, bob can log in: %v", r.Left)
	}
}

// An entity without aliases was taken for the copy of one with the same name, so somebody of the
// source got the rights of its groups in the cluster.
func TestImportGivesNobodyTheGroupsOfANamesake(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	for path, input := range map[string]map[string]any{"identity/entity": {"name": "ann"}, "identity/group": {"name": "admins"}} {
		if _, err := to.Call(t.Context(), "write", path, input); err != nil {
			t.Fatal(err)
		}
	}
	ours := read(t, to, "identity/entity/name/ann")["id"]
	if _, err := to.Call(t.Context(), "write", "identity/group/name/admins", map[string]any{"member_entity_ids": []any{ours}}); err != nil {
		t.Fatal(err)
	}
	source := vault(t, map[string]string{
		"sys/mounts":                  `{}`,
		"sys/auth":                    `{"people/": {"type": "userpass", "accessor": "auth_userpass_1"}}`,
		"sys/mounts/auth/people/tune": tuned,
		"identity/entity/id/1":        `{"id": "1", "name": "ann", "aliases": [{"name": "ann", "mount_accessor": "auth_userpass_1"}]}`,
	})
	for range 2 {
		run(t, source, to)
		if e := owner(t, to, "people", "ann"); e.Name != "entity_1" || e.Disabled {
			t.Errorf("ann of the source is the entity %+v", e)
		}
	}
}

// publicKey returns a new one in PEM.
func publicKey(t *testing.T) string {
	public, _, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
}
