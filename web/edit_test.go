//go:build linux

package web_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

func TestTwoEditorsLoseNothing(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.addPerson("ann", allow("*", everything))
	w.addPerson("bob", allow("secret/data/*", "read update")) // neither patch nor metadata
	ann, bob := w.signIn("ann"), w.signIn("bob")
	for _, annFirst := range []bool{true, false} {
		w.write("secret/data/app", fields{"data": fields{"a": "old", "b": "old", "port": 5432, "nested": fields{"none": nil}}})
		first, second := ann.get("secrets/edit?path=secret/app"), bob.get("secrets/edit?path=secret/app").submit("Load the fields").hides("5432")
		if !annFirst {
			first, second = second, first
		}
		first.submit("Save", "Value of a", "first").shows("Saved version")
		conflict := second.submit("Save", "Value of b", "\r\nsecond ").hasStatus(http.StatusConflict).shows("while you were editing")
		w.expect(w.secret("app")["b"], "old")
		conflict.submit("Save").shows("Saved version")
		w.expect(w.secret("app"), fields{"a": "first", "b": "\nsecond ", "port": 5432.0, "nested": fields{"none": nil}})
	}

	rollback, labels := ann.get("secrets/rollback?path=secret/app&version=1"), ann.get("secrets/labels?path=secret/app")
	ann.get("secrets/edit?path=secret/app").submit("Save", "Remove a", "a", "Type of b", "Empty", "Type of nested", "JSON", "Value of nested", `{"x": 1}`)
	rollback.submit("Roll back").hasStatus(http.StatusConflict)
	ann.get("secrets/new?path=secret/app").submit("Create secret", "Name of the new field", "a", "Value of the new field", "x").shows("already exists")
	w.expect(w.secret("app"), fields{"b": "", "port": 5432.0, "nested": fields{"x": 1.0}})
	w.write("secret/metadata/app", fields{"owner": "shop"})
	labels.submit("Save labels", "environment", "prod").shows("Ownershop", "Environmentprod")

	policy := ann.get("access/policy?name=bob")
	w.write("sys/policies/acl/bob", fields{"policy": allow("theirs", "read")})
	policy.submit("Save", "policy", allow("mine", "read")).hasStatus(http.StatusConflict).shows("theirs", "mine")
}

func TestEditsChangeNothingUnnoticed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.write("secret/data/app", fields{"data": fields{"port": 1, "pin": "1", "pool": fields{"size": 1}}})
	w.addPerson("blind", allow("secret/data/*", "patch", "secret/metadata/*", "read", "secret/subkeys/*", "read"))
	const edit, remove = "secrets/edit?path=secret/app", "secrets/delete?path=secret/app"
	v := w.asRoot()
	form, deletion := v.get(edit), v.get(remove)

	w.signIn("blind").get(edit).submit("Save", "Value of port", "2").shows("choose Text or JSON")
	form.submit("Save", "Value of pool", `{"size": 2`).shows("not valid JSON")
	form.submit("Save", "Value of pin", "2", "Type of pin", "Empty").shows("would discard")
	form.submit("Save", "Value of port", "2", "Value of pin", "2\r\n", "Value of pool", `{"size": 2}`).shows("Saved version 2", `"pin" starts or ends`)
	deletion.submit("Delete").hasStatus(http.StatusConflict)
	w.expect(w.secret("app"), fields{"port": 2.0, "pin": "2\n", "pool": fields{"size": 2.0}})

	form = v.get(edit)
	v.get(remove).submit("Delete").shows("Deleted the latest")
	form.submit("Save", "Value of pin", "new").shows("would be lost").submit("Save").shows("would be lost")
	v.get("secrets/import?path=secret/app").submit("Import", "file", "A=1", "options", "Update an existing secret").shows("would be lost")
	v.get(edit).shows("only the fields that you enter").submit("Save", "Name of the new field", "a", "Value of the new field", "1").shows("Saved version 3")
	w.expect(w.secret("app"), fields{"a": "1"})
}

func TestImport(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	form := w.asRoot().get("secrets/import?path=secret/env")
	form.submit("Import", "file", "\ufeffA=1\r\nB='two\r\nlines'").shows("Saved version 1")
	for file, message := range map[string]string{
		"A=2": "already exists", "# nothing": "no variables", "A=2\nA=3": "line 2", "A=$B": "select Expand", "A=\xff": "invalid UTF-8",
	} {
		form.submit("Import", "file", file).shows(message)
	}
	form.submit("Import", "file", "A=2\nC=3", "options", "Update an existing secret").shows("Saved version 2")
	w.expect(w.secret("env"), fields{"A": "2", "B": "two\nlines", "C": "3"})

	original := fields{"path": "secret/env", "name": "shop/env", "id": "1", "version": "1"}
	w.write("sys/copies/imported", fields{"store": "aws", "location": "eu-west-1", "originals": []fields{original}})
	form.get("secrets/show?path=secret/env").shows("Copies in other stores", "shop/env")
}

func TestNamespacesAndPaging(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.write("sys/namespaces/team", nil)
	w.write("team/sys/mounts/apps/kv", fields{"type": "kv-v2"})
	var paths []string
	for i := range 60 {
		w.write(fmt.Sprintf("team/apps/kv/data/%02d", i), fields{"data": fields{"key": "value"}})
		paths = append(paths, fmt.Sprintf("apps/kv/%02d", i))
	}
	v := w.asRoot()
	v.get("secrets").shows("No secrets yet", "not searched: team")
	v.base = v.get("account").follow("team").Request.URL.String()
	w.expect(v.get("secrets").hides(`href="cluster"`).column("Path"), paths)
	w.expect(len(v.get("secrets/browse?path=apps/kv").column("Name")), len(paths))
	v.get("secrets").follow(paths[0]).shows("kv get --mount apps/kv 00 --namespace team").follow("Edit").submit("Save", "Value of key", "new").shows("version 2")
}

// The forms that delete a mount or namespace destroyed its protected keys.
func TestDeletionsSpareProtectedKeys(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.write("sys/namespaces/team", nil)
	for _, namespace := range []string{"", "team/"} {
		w.write(namespace+"sys/mounts/crypt", fields{"type": "transit"})
		w.write(namespace+"crypt/keys/orders", nil)
	}
	v := w.asRoot()
	for form, key := range map[string]string{"sys/mounts/crypt": "crypt/keys/orders", "sys/namespaces/team": "team/crypt/keys/orders"} {
		v.get("mounts/form?verb=delete&path=" + form).submit("Delete").shows("deletion is not allowed: " + key)
		w.write(key+"/config", fields{"deletion_allowed": true})
		v.get("mounts/form?verb=delete&path=" + form).submit("Delete").hides("transit keys")
	}
	v.get("mounts").hides("crypt/")
}

// The write of a PKI role replaces it, although its message can tell which fields were given.
func TestGeneratedFormsKeepOtherFields(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	v := w.asRoot()
	for engine, role := range map[string]fields{
		"pki": {"allowed_domains": "example.internal", "allow_localhost": false, "key_usage": []string{}},
		"ssh": {"key_type": "ca", "allow_user_certificates": true, "allowed_users": "ann"},
	} {
		w.write("sys/mounts/"+engine, fields{"type": engine})
		w.write(engine+"/roles/a", role)
		want := w.read(engine + "/roles/a")
		want["ttl"] = 60.0
		v.get("mounts/form?verb=write&path="+engine+"/roles/a").submit("Write", "in_ttl", "1m").hasStatus(http.StatusOK)
		w.expect(w.read(engine+"/roles/a"), want)
		v.get("mounts/list?path="+engine+"/roles").follow("Create").submit("Write", "at_name", "a", "in_ttl", "1m")
		w.expect(w.read(engine+"/roles/a"), want)
	}
	w.write("sys/mounts/old", fields{"type": "kv", "options": fields{"version": "1"}})
	v.get("secrets/browse?path=old").follow("Create").submit("Write", "at_name", "app", "body", `{"key": "`+w.password+`"}`)
	v.get("secrets").follow("old/app").hides(w.password).follow("Read").submit("Read").shows(w.password)
}

func TestEditorShowsAndRenamesFields(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.write("secret/data/app", fields{"data": fields{"a": w.password, "n": 1}})
	form := w.asRoot().get("secrets/edit?path=secret/app").hides(w.password)
	form.submit("Save", "Name of a", "n").shows("already exists").hides(w.password)
	form.submit("Show current values", "Name of a", "b").shows(w.password).submit("Save", "Name of n", "m").shows("Saved version 2")
	w.expect(w.secret("app"), fields{"b": w.password, "m": 1.0})
}

// Versions were compared as texts.
func TestComparisonSeesTypes(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	w.write("secret/data/app", fields{"data": fields{"a": 1, "b": true, "c": nil, "d": []int{1}, "e": fields{}, "same": 1}})
	w.write("secret/data/app", fields{"data": fields{"a": "1", "b": "true", "c": "", "d": "[1]", "e": "{}", "same": 1}})
	statuses := w.asRoot().get("secrets/versions?path=secret/app").submit("Compare with current").column("Status")
	for i, kind := range []string{"number", "boolean", "null", "array", "object"} {
		if status := statuses[i]; !strings.HasPrefix(status, "Changed") || !strings.HasSuffix(status, "from "+kind+" to string") {
			t.Errorf("a %s that became a string is %q", kind, status)
		}
	}
	w.expect(statuses[5], "Unchanged")
}

// Auto looked at the stored type only if the new value resembled JSON.
func TestAutoKeepsTheType(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	stored := fields{"on": true, "port": 5432.0, "hosts": []any{"a"}, "pool": fields{"size": 1.0}, "none": nil, "name": "a"}
	w.write("secret/data/app", fields{"data": stored})
	w.addPerson("blind", allow("secret/data/*", "patch", "secret/metadata/*", "read", "secret/subkeys/*", "read"))
	form := w.asRoot().get("secrets/edit?path=secret/app")
	for _, field := range []string{"on", "port", "hosts", "pool", "none"} {
		for _, value := range []string{"False", "05432", "a, b", `"1"`, "null"} {
			form.submit("Save", "Value of "+field, value).hasStatus(http.StatusBadRequest).shows("choose Text or JSON")
		}
	}
	form.submit("Save", "Value of on", "1").shows("its type, boolean")
	w.signIn("blind").get("secrets/edit?path=secret/app").submit("Save", "Value of on", "False").shows("choose Text or JSON")
	w.expect(w.secret("app"), stored)
	form.submit("Save", "Value of on", "false", "Value of name", "False", "Value of port", "05432", "Type of port", "Text").shows("Saved version 2")
	stored["on"], stored["name"], stored["port"] = false, "False", "05432"
	w.expect(w.secret("app"), stored)
}

// The editor skipped rows without a value before it checked their names.
func TestRowsChangeOnlyWhatTheyName(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	const name, value = "Name of the new field", "Value of the new field"
	stored := fields{"a": "1", "two\nlines": "2", "return\r": "3", "zero\x00": "4"}
	w.write("secret/data/app", fields{"data": stored})
	form := w.asRoot().get("secrets/edit?path=secret/app").shows(`"two\nlines" keeps its value`)
	form.submit("Save", name, "a", value, "other").shows("appears twice")
	form.submit("Save", "Value of a", "other", name, "b").shows(`"b" has no value`)
	w.expect(w.secret("app"), stored)

	stored["b"] = "theirs"
	w.write("secret/data/app", fields{"data": stored})
	form.submit("Save", name, "b", value, "mine").shows("while you were editing").submit("Save").shows("appears twice")
	form.get("secrets/edit?path=secret/app").submit("Save", "Value of a", "new").shows("Saved version 3")
	stored["a"] = "new"
	w.expect(w.secret("app"), stored)
}
