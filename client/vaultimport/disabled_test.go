package vaultimport_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/client/vaultimport"
)

// An entity whose name was taken, or that the cluster refused, stayed behind with its aliases. So
// its owner got a new entity at the next login, which was enabled and lacked all that had denied
// something.
func TestImportKeepsDisabledEntitiesOut(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	write := func(path string, input map[string]any) string {
		t.Helper()
		out, err := to.Call(t.Context(), "write", path, input)
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		var made struct{ ID string }
		_ = json.Unmarshal(out, &made) // an answer without an id has none
		return made.ID
	}
	const password = "violet sofa in the rain"
	names := []string{"ann", "bob", "dan", "eve", "joe", "kim", "lee", "may", "pat", "sue", "zoe"}
	accessors := map[string]any{}
	for n, at := range []string{"people", "staff", "old"} {
		write("sys/auth/"+at, map[string]any{"type": "userpass", "config": map[string]any{"imported_from": fmt.Sprint("auth_userpass_", n+1)}})
		accessors[at] = read(t, to, "sys/auth/"+at)["accessor"]
	}
	for _, name := range names {
		write("auth/people/users/"+name, map[string]any{"password": password})
	}
	write("auth/staff/users/bob", map[string]any{"password": password})
	write("auth/old/users/zoe", map[string]any{"password": password})
	write("identity/entity", map[string]any{"name": "entity_10"})
	write("identity/entity", map[string]any{"name": "sue", "policies": "ours"})
	write("identity/entity", map[string]any{"name": "ann", "metadata": map[string]any{"team": "ours"}})
	write("identity/entity", map[string]any{"name": "DAN"})
	write("identity/group", map[string]any{"name": "guests"})
	for name, alias := range map[string]string{"robert": "bob", "kim": "kim", "patricia": "pat"} {
		id := write("identity/entity", map[string]any{"name": name, "disabled": name == "patricia"})
		write("identity/entity-alias", map[string]any{"name": alias, "canonical_id": id, "mount_accessor": accessors["people"]})
	}

	person := func(id int, name, more string) string {
		return fmt.Sprintf(`{"id": "%d", "name": %q, %s, "aliases": [{"name": %q, "mount_accessor": "auth_userpass_1"}]}`, id, name, more, name[:3])
	}
	source := vault(t, map[string]string{
		"sys/mounts": `{}`,
		"sys/auth": `{"people/": {"type": "userpass", "accessor": "auth_userpass_1"}, "staff/": {"type": "userpass", "accessor": "auth_userpass_2"},
			"old/": {"type": "userpass", "accessor": "auth_userpass_3"}, "later/": {"type": "userpass", "accessor": "auth_userpass_4"}}`,
		"sys/mounts/auth/old/tune":    forbidden, // so these methods stay behind
		"sys/mounts/auth/later/tune":  forbidden,
		"sys/mounts/auth/people/tune": tuned,
		"sys/mounts/auth/staff/tune":  tuned,
		"sys/policies/acl/no-pay":     `{"policy": "path \"secret/data/pay\" { capabilities = [\"deny\"] }"}`,
		"identity/entity/id/1":        person(1, "ann", `"disabled": true`),
		"identity/entity/id/2": `{"id": "2", "name": "bob", "disabled": true, "aliases": [
			{"name": "bob", "mount_accessor": "auth_userpass_1"}, {"name": "bob", "mount_accessor": "auth_userpass_2"}]}`,
		"identity/entity/id/3": person(3, "dan", `"disabled": true`),
		"identity/entity/id/4": person(4, "eve\\of", `"disabled": true`), // no name for a path
		"identity/entity/id/5": person(5, "joe", `"policies": []`),
		"identity/entity/id/6": person(6, "kim", `"disabled": true`), // since it was copied
		"identity/entity/id/7": person(7, "lee", `"disabled": true, "metadata": {"": "no key"}`),
		// Two of one auth method are from before Vault had a rule against it.
		"identity/entity/id/8": `{"id": "8", "name": "may", "disabled": true, "aliases": [
			{"name": "mary", "mount_accessor": "auth_userpass_1"}, {"name": "may", "mount_accessor": "auth_userpass_1"}]}`,
		"identity/entity/id/9":  person(9, "pat", `"disabled": true`),
		"identity/entity/id/10": person(10, "sue", `"disabled": true`), // both of its names are taken
		"identity/entity/id/11": `{"id": "11", "name": "zoe", "disabled": true, "aliases": [
			{"name": "zoe", "mount_accessor": "auth_userpass_1", "mount_type": "userpass", "mount_path": "auth/people/"},
			{"name": "zoe", "mount_accessor": "auth_userpass_3", "mount_type": "userpass", "mount_path": "auth/old/"},
			{"name": "zoe", "mount_accessor": "auth_userpass_4", "mount_type": "userpass", "mount_path": "auth/later/"}]}`,
		"identity/group/id/1": `{"id": "1", "name": "guests", "type": "internal", "policies": ["no-pay"], "member_entity_ids": ["5"]}`,
	})
	state := func() (all []string) {
		t.Helper()
		list, err := to.Call(t.Context(), "list", "identity/entity/id", nil)
		if err != nil {
			t.Fatal(err)
		}
		var ids struct{ Keys []string }
		if err := json.Unmarshal(list, &ids); err != nil {
			t.Fatal(err)
		}
		for _, id := range ids.Keys {
			e := read(t, to, "identity/entity/id/"+id)
			all = append(all, fmt.Sprint(e["name"], e["disabled"], e["aliases"]))
		}
		return all
	}
	r := run(t, source, to)
	for _, name := range names {
		_, err := to.Call(t.Context(), "write", "auth/people/login/"+name, map[string]any{"password": password})
		if out := err != nil && strings.Contains(err.Error(), "disabled"); out == (name == "bob") {
			t.Errorf("%s logs in: %v", name, err)
		}
	}
	for _, path := range []string{"auth/staff/login/bob", "auth/old/login/zoe"} {
		if _, err := to.Call(t.Context(), "write", path, map[string]any{"password": password}); err == nil {
			t.Errorf("%s lets somebody in by another alias", path)
		}
	}
	// What belongs to others is left alone, and who can still log in comes first.
	for _, name := range []string{"ann", "DAN", "entity_10", "robert", "sue"} {
		if read(t, to, "identity/entity/name/"+name)["disabled"] == true {
			t.Errorf("%s, an entity of somebody else, was disabled", name)
		}
	}
	isOpen := func(l vaultimport.Left) bool { return l.Urgent }
	if n := slices.IndexFunc(r.Left, isOpen); n != 0 || slices.ContainsFunc(r.Left[1:], isOpen) || !strings.Contains(r.Left[0].Reason, "disabled=true") {
		t.Errorf("bob can log in as robert, and that is not told first: %v", r.Left)
	}

	before := state()
	again := run(t, source, to)
	if d := cmp.Diff(before, state()); d != "" || len(again.Copied) > 0 {
		t.Errorf("a second run copies %v and changes:\n%s", again.Copied, d)
	}
	t.Logf("first: %+v\nagain: %+v", r.Left, again.Left)
}

// Who was disabled in the cluster stays out as well, by whatever alias the source adds.
func TestImportEnablesNobody(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	answers := map[string]string{
		"sys/mounts":                  `{}`,
		"sys/auth":                    `{"people/": {"type": "userpass", "accessor": "a"}, "staff/": {"type": "userpass", "accessor": "b"}}`,
		"sys/mounts/auth/people/tune": tuned,
		"sys/mounts/auth/staff/tune":  tuned,
	}
	changes := map[string]map[string]any{"ann": {"disabled": true}, "bea": {"disabled": true, "metadata": map[string]any{"left": "2026"}}}
	for name := range changes {
		answers["identity/entity/id/"+name] = fmt.Sprintf(`{"id": %q, "name": %[1]q, "aliases": [{"name": %[1]q, "mount_accessor": "a"}]}`, name)
	}
	source := vault(t, answers)
	run(t, source, to)
	for name, change := range changes {
		if _, err := to.Call(t.Context(), "write", "identity/entity/name/"+name, change); err != nil {
			t.Fatal(err)
		}
		answers["identity/entity/id/"+name] = fmt.Sprintf(`{"id": %q, "name": %[1]q, "aliases": [{"name": %[1]q, "mount_accessor": "a"}, {"name": %[1]q, "mount_accessor": "b"}]}`, name)
	}
	run(t, source, to)
	for name, change := range changes {
		if !owner(t, to, "staff", name).Disabled {
			t.Errorf("after %v %s can log in by a new alias", change, name)
		}
	}
}

// Whoever is disabled is not known if the token may not read entities. The import reported only
// that something could not be read.
func TestImportTellsOfEntitiesThatItCannotRead(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	const folder = "identity/entity/id"
	answers := map[string]string{
		"sys/mounts": `{}`, folder + "/1": forbidden, folder + "/2": `{"id": "2", "name": "ann"}`, "identity/group/id/3": `{"id": "3", "name": "staff", "type": "internal"}`,
	}
	if r := run(t, vault(t, answers), to); len(r.Left) != 1 || !r.Left[0].Urgent || r.Left[0].Path != folder+"/1" || r.Copied["entities"] != 1 {
		t.Errorf("one that cannot be read: %+v", r)
	}
	answers[folder] = forbidden
	if r := run(t, vault(t, answers), to); len(r.Left) != 1 || !r.Left[0].Urgent || r.Left[0].Path != folder || r.Present["groups"] != 1 {
		t.Errorf("a folder that cannot be read: %+v", r)
	}
}

// owner is the entity that an auth method knows by a name.
func owner(t *testing.T, c *client.Client, at, name string) (e struct {
	Name     string
	Disabled bool
},
) {
	t.Helper()
	out, err := c.Call(t.Context(), "write", "identity/lookup/entity", map[string]any{"alias_name": name, "alias_mount_accessor": read(t, c, "sys/auth/"+at)["accessor"]})
	if err == nil {
		err = json.Unmarshal(out, &e)
	}
	if err != nil {
		t.Errorf("%s of %s: %v", name, at, err)
	}
	return e
}
