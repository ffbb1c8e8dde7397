package audit

import (
	"encoding/json"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"
)

// The reference has a table row for each record kind, and for each field of a record and a header.
func TestReferenceListsEveryField(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../docs/reference/audit-records.md")
	if err != nil {
		t.Fatal(err)
	}
	section := func(title string) string {
		_, text, _ := strings.Cut(string(page), "\n## "+title+"\n")
		text, _, _ = strings.Cut(text, "\n## ")
		return text
	}
	requireRow := func(table, name string) {
		t.Helper()
		if !strings.Contains(table, "\n| `"+name+"` |") {
			t.Errorf("docs/reference/audit-records.md has no row for %q", name)
		}
	}
	for _, kind := range kinds[Request:] {
		requireRow(section("Record kinds"), kind)
	}

	record := Record{
		Time: time.Now(), Kind: Response, ID: "id", Edge: "grpc", Remote: "remote", Namespace: "team", Verb: "read", Path: "path",
		Identity: Identity{Kind: "token", Name: "name", ID: "id"}, Decision: "denied", Error: "denied", Duration: time.Second,
		Revision: "1", Fields: []Field{{Name: "plain", Value: "value"}, {Name: "secret", Hash: []byte{1}}},
		Mount: "secret/", MountType: "kv", Operation: "create", Sudo: true, Policies: []string{"a"}, IdentityPolicies: []string{"b"}, Entity: "e",
		Requested: "b", RequestedVerb: "read", WrapTTL: time.Minute,
		CallerNamespace: "/", Metadata: map[string]string{"role": "r"}, Input: []Field{{Name: "plain", Value: "value"}, {Name: "secret", Hash: []byte{1}}},
	}
	for _, v := range []reflect.Value{reflect.ValueOf(record), reflect.ValueOf(record.Identity)} {
		for i := range v.NumField() {
			if v.Field(i).IsZero() {
				t.Errorf("set %s.%s in this test, because the log omits empty fields", v.Type(), v.Type().Field(i).Name)
			}
		}
	}
	c := chain{node: "n1", last: link([]byte("AAAAAAAAAAAAAAAA"))}
	for _, line := range []struct {
		text   []byte
		tables string
	}{
		{appendHeader([]byte{0}, time.Now(), "cluster", &c.tree), section("File header") + section("Record fields")},
		{appendRecord([]byte{0}, &record), section("Record fields")},
	} {
		var fields map[string]any
		if err := json.Unmarshal(c.seal(line.text)[1:], &fields); err != nil {
			t.Fatal(err)
		}
		for name := range fields {
			requireRow(line.tables, name)
		}
	}
}
