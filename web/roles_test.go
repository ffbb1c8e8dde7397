//go:build linux

package web_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

var roles = []struct {
	name, rules string
	// sections are the ones that not everybody has.
	sections []string
}{
	{"reader", "environment = \"dev\"\n" + allow("secret/data/payments/*", "read", "secret/metadata/payments/*", "read"), nil},
	{"lead", allow("secret/+/payments/*", everything, "secret/+/payments/ledger/*", "deny", "sys/findings*", "read"), []string{"Findings"}},
	{"inspector", allow("secret/metadata/*", "read list", "sys/audit*", "read sudo", "sys/findings*", "read sudo", "sys/policies/acl*", "read list",
		"identity/*", "read list", "pki/certs", "list"), []string{"Findings", "Audit"}},
}

// pluck returns a field of each object in a list.
func pluck(list any, name string) (all []string) {
	objects, _ := list.([]any)
	for _, o := range objects {
		all = append(all, fmt.Sprint(o.(fields)[name]))
	}
	return all
}

func sorted(texts []string) []string { return slices.Sorted(slices.Values(texts)) }

func TestPagesShowWhatTheAPIShows(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1).withExampleCompany()
	secretsOf := func(c *client.Client) []string {
		return pluck(w.callAs(c, "read", "sys/inventory", fields{"kind": "secret"})["credentials"], "path")
	}
	all, values := secretsOf(w.operator), []string{}
	for _, path := range all {
		if strings.HasSuffix(path, "/root-account") { // reading it requires approval
			continue
		}
		for name, value := range w.secret(strings.TrimPrefix(path, "secret/")) {
			credentials, _ := reference.Classify(name, []byte(value.(string)), "")
			if isSetting := strings.HasSuffix(path, "/config") && len(credentials) == 0; name != "username" && !isSetting {
				values = append(values, value.(string))
			}
		}
	}
	for _, role := range roles {
		api := w.addPerson(role.name, role.rules)
		v, visible := w.signIn(role.name), secretsOf(api)
		hidden := slices.DeleteFunc(slices.Clone(all), func(path string) bool { return slices.Contains(visible, path) })
		for _, d := range v.crawl(testsize.Rounds(6, 2), ".") {
			d.hasStatus(http.StatusOK).hides("notice bad").hides(values...).hides(hidden...)
		}
		for _, record := range w.auditOf(role.name, "") {
			if strings.HasSuffix(record, " denied") || strings.Contains(record, " secret/data/") {
				t.Errorf("only following links as %s caused: %s", role.name, record)
			}
		}
		w.expect(v.get("secrets?q=kind:secret").column("Path"), visible)
		w.compareLists(v, api)
		for _, section := range []string{"Findings", "Audit", "Break-glass", "Cluster"} {
			want := slices.Contains(role.sections, section)
			w.expect(strings.Contains(textOf(elements(v.get(".").root, "nav")[0]), section), want)
			w.expect(v.get(strings.ToLower(strings.ReplaceAll(section, "-", ""))).StatusCode == http.StatusOK, want)
		}
		for _, name := range []string{checkout + "dev/database", database, "payments/ledger/dev/database"} {
			_, err := api.KV("").Get(t.Context(), name)
			revealed := v.send(http.MethodPost, "secrets/show?path=secret/"+name, url.Values{"do": {"reveal-all"}})
			w.expect(strings.Contains(revealed.source, w.secret(name)["password"].(string)), err == nil)
		}
	}
	w.asRoot().get("access/entities").shows("app.payments.checkout.prod")
	disabled := w.signIn("lead")
	w.write("identity/entity/name/lead", fields{"disabled": true})
	disabled.get("secrets").hides(all...).shows("disabled")
	for _, d := range w.asRoot().crawl(testsize.Rounds(6, 2), ".", "mounts/object?path=secret/data/"+database, "mounts/form?verb=write&path=secret/data/"+database) {
		d.hides(values...).hides(w.RootToken)
	}
}

func (w *world) compareLists(v *visitor, api *client.Client) {
	get := func(verb, path string, in any) (out fields) { // a denial shows nothing
		text, _ := api.Call(w.Context(), verb, path, in)
		_ = json.Unmarshal(text, &out)
		return out
	}
	var overdue []string
	report := get("read", "sys/rotation/report", nil)["secrets"]
	for i, notes := range pluck(report, "notes") {
		if strings.Contains(notes, "overdue") {
			overdue = append(overdue, pluck(report, "path")[i])
		}
	}
	w.expect(sorted(v.get("rotation").column("Secret")), overdue)
	w.expect(v.get("findings").column("Source"), pluck(get("read", "sys/findings", nil)["findings"], "source"))
	w.expect(v.get("access").column("Path"), pluck(get("read", "sys/policies/paths-self", nil)["paths"], "path"))
	w.expect(v.get("certificates").column("Role"), pluck(get("read", "sys/inventory", fields{"kind": "certificate"})["credentials"], "parent"))
	entities, _ := get("list", "identity/entity/id", nil)["keys"].([]any)
	listed := v.get("access/entities").hides(">entity_")
	w.expect(len(listed.column("Name")), len(entities))
	for _, id := range entities {
		w.expect(strings.Contains(listed.source, fmt.Sprint("access/entity?id=", id)), true)
	}
	for page, path := range map[string]string{"policies": "sys/policies/acl", "groups": "identity/group/name"} {
		keys, _ := get("list", path, nil)["keys"].([]any)
		slices.SortFunc(keys, func(a, b any) int { return strings.Compare(a.(string), b.(string)) })
		w.expect(strings.ReplaceAll(fmt.Sprint(v.get("access/"+page).column("Name")), " built in", ""), fmt.Sprint(keys))
	}
}

// auditOf returns the verb, path and result of a person's requests.
func (w *world) auditOf(name, path string) (all []string) {
	entries, _ := w.callAs(w.operator, "read", "sys/audit-search"+path, fields{"by": name, "limit": 1000})["entries"].([]any)
	for _, entry := range entries {
		e := entry.(fields)
		if !strings.HasPrefix(e["remote"].(string), "127.") {
			w.Errorf("a record lacks the client's address: %v", e)
		}
		all = append(all, fmt.Sprint(e["verb"], " ", e["path"], " ", e["result"]))
	}
	return all
}

func TestActionsLeaveTheAPIsAuditRecords(t *testing.T) {
	t.Parallel()
	w, rules := newWorld(t, 1), allow("secret/*", everything, "secret/data/other", "deny")
	w.addPerson("clicks", rules)
	v, api := w.signIn("clicks"), w.addPerson("types", rules)
	for _, name := range []string{"app/dev", "app/prod", "other"} {
		w.write("secret/data/"+name, fields{"data": fields{"key": w.password}})
	}
	page := v.get("secrets/show?path=secret/app/dev")
	page.submit("Reveal").shows(w.password)
	v.send(http.MethodPost, attribute(page.control("button", "Reveal"), "formaction"), url.Values{"do": {"copy"}}).shows(w.password)
	page.follow("Edit").submit("Save", "Value of key", "new").follow("Versions").follow("Roll back").submit("Roll back")
	page.follow("Delete").submit("Delete").follow("Versions").submit("Undelete").shows("Undeleted")
	page.follow("Compare environments").submit("Find identical values").shows("Same as").hides(w.password)
	v.send(http.MethodPost, "secrets/show?path=secret/other", url.Values{"do": {"reveal-all"}}).hasStatus(http.StatusForbidden)

	for _, request := range []string{"read", "read", "read", "patch", "read", "write", "read", "delete"} {
		var in any
		if request == "patch" || request == "write" {
			in = fields{"data": fields{"key": "new"}}
		}
		w.callAs(api, request, "secret/data/app/dev", in)
	}
	w.callAs(api, "read", "secret/data/app/prod", nil)
	_, _ = api.KV("").Get(t.Context(), "other")
	want := sorted(w.auditOf("types", "/secret/data"))
	w.expect(len(want), 10)
	w.expect(sorted(w.auditOf("clicks", "/secret/data")), want)
}
