package vaultsnapshot_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/importer/vaultsnapshot"
)

// find returns the first path that contains a string, and whose value contains another.
func (r *recording) find(t *testing.T, inPath, inValue string) string {
	t.Helper()
	for _, path := range r.entries.Paths() {
		if strings.Contains(path, inPath) && bytes.Contains(r.entries[path], []byte(inValue)) {
			return path
		}
	}
	t.Fatalf("no entry %s has %s", inPath, inValue)
	return ""
}

// set changes a field of a JSON entry.
func (r *recording) set(t *testing.T, path, field, value string) {
	var fields map[string]json.RawMessage
	check(t, json.Unmarshal(r.entries[path], &fields))
	fields[field] = json.RawMessage(value)
	text, err := json.Marshal(fields)
	check(t, err)
	r.entries[path] = text
}

func (r *recording) load(t *testing.T) *vaultsnapshot.Contents {
	t.Helper()
	c, err := vaultsnapshot.Load(r.entries, r.options)
	check(t, err)
	return c
}

func first(c *vaultsnapshot.Contents, match func(*conclavev1.ImportItem) bool) *conclavev1.ImportItem {
	if n := slices.IndexFunc(c.Items, match); n >= 0 {
		return c.Items[n]
	}
	return nil
}

func TestEveryEntryIsAccountedFor(t *testing.T) {
	r := recorded(t)
	mount := "logical/" + r.load(t).Mounts["transit"].UUID
	for _, path := range []string{mount + "/novelty", "sys/novelty", "logical/of-a-disabled-mount/a"} {
		r.entries[path] = []byte("{}")
	}
	if got := r.load(t).UnknownPaths; !slices.Equal(got, []string{"transit/novelty", "sys/novelty"}) {
		t.Errorf("unknown entries: %q", got)
	}
}

func TestTokensAreOptIn(t *testing.T) {
	r := recorded(t)
	r.options.Tokens = false
	for _, item := range r.load(t).Items {
		if item.Token != nil || item.Cubbyhole != nil || item.Wrapped != nil || item.Lease.GetTokenAccessor() != "" {
			t.Errorf("%s is imported", item.Key)
		}
	}
}

func TestOnlyLeasesOutliveTheirExpiration(t *testing.T) {
	r := recorded(t)
	r.options.Now = r.options.Now.AddDate(1, 0, 0)
	c := r.load(t)
	for _, item := range c.Items {
		if item.Token != nil || item.Wrapped != nil || item.Certificate != nil || item.SecretId.GetExpires() != 0 {
			t.Errorf("%s is imported", item.Key)
		}
	}
	if first(c, func(i *conclavev1.ImportItem) bool { return i.Lease != nil && i.Lease.Expires == i.Lease.Issued }) == nil {
		t.Error("the account of an expired token would not be removed")
	}
}

func TestChildrenFollowTheirParents(t *testing.T) {
	for _, change := range []struct {
		in, field, value string
		orphan           bool
	}{
		{"sys/token/id/", "num_uses", "-1", false},
		{"sys/token/id/", "inline_policy", `"path"`, false},
		{"sys/expire/id/", "expire_time", `"2020-01-01T00:00:00Z"`, false},
		{"sys/token/id/", "policies", `["root"]`, true},
	} {
		r := recorded(t)
		child := first(r.load(t), func(i *conclavev1.ImportItem) bool { return i.Token.GetParentAccessor() != "" }).Token
		r.set(t, r.find(t, change.in, child.ParentAccessor), change.field, change.value)
		token := func(accessor string) *conclavev1.ImportToken {
			return first(r.load(t), func(i *conclavev1.ImportItem) bool { return i.Token.GetAccessor() == accessor }).GetToken()
		}
		parent, got := token(child.ParentAccessor), token(child.Accessor)
		if parent != nil || (got != nil) != change.orphan || change.orphan && (got.ParentAccessor != "" || got.ExplicitMaxTtlSeconds == 0) {
			t.Errorf("%s: the parent is %v, and the child is %v", change.field, parent, got)
		}
	}
}

func TestUnfinishedRotationBlocks(t *testing.T) {
	r := recorded(t)
	mount, role, _ := strings.Cut(r.find(t, "/static-role/", ""), "/static-role/")
	r.entries[mount+"/wal/1"] = []byte(`{"type":"staticRotationKey","data":{"role_name":"` + role + `"}}`)
	for omission := range r.load(t).Omissions {
		if omission.Blocking && omission.Path == "database/static-roles/"+role {
			return
		}
	}
	t.Error("the rotation is not reported")
}

func TestHiddenFields(t *testing.T) {
	r := recorded(t)
	for address, want := range map[string][3]string{
		"postgresql://ann:a%40b@db/app":             {"postgresql://{{username}}:{{password}}@db/app", "ann", "a@b"},
		"ann:a@b@tcp(db:3306)/":                     {"{{username}}:{{password}}@tcp(db:3306)/", "ann", "a@b"},
		"postgresql://{{username}}:{{password}}@db": {},
		"postgresql://db:5432/app?user=ann@db":      {},
		"host=::1 user=ann@db":                      {},
	} {
		r.set(t, r.find(t, "/config/pg", ""), "connection_details", `{"connection_url":"`+address+`"}`)
		if got := r.load(t).Hidden["database/config/pg"]; want != [3]string{got["connection_url"], got["username"], got["password"]} {
			t.Errorf("%s: %v", address, got)
		}
	}
}

// The errors of JSON and time decoders quote their input.
func TestErrorsContainNoValues(t *testing.T) {
	r := recorded(t)
	path := r.find(t, "sys/expire/id/", "")
	r.set(t, path, "expire_time", `"canary"`)
	_, err := vaultsnapshot.Load(r.entries, r.options)
	if wantError(t, err, path); strings.Contains(fmt.Sprint(err), "canary") {
		t.Error(err)
	}
}

// FuzzEntries replaces or removes one decrypted entry.
func FuzzEntries(f *testing.F) {
	r := recorded(f)
	paths, seen := r.entries.Paths(), map[string]bool{}
	for n, name := range paths {
		if dir := path.Dir(name); !seen[dir] {
			seen[dir] = true
			f.Add(uint16(n), r.entries[name])
		}
	}
	f.Fuzz(func(t *testing.T, n uint16, value []byte) {
		entries, name := maps.Clone(r.entries), paths[int(n)%len(paths)]
		if entries[name] = value; len(value) == 0 {
			delete(entries, name)
		}
		c, err := vaultsnapshot.Load(entries, r.options)
		if err != nil {
			return
		}
		earlier := map[string]bool{"": true}
		for _, item := range c.Items {
			if slices.Contains(item.Token.GetPolicies(), "root") || !earlier[item.Token.GetParentAccessor()] {
				t.Errorf("%s is a root token, or precedes its parent", item.Key)
			}
			earlier[item.Token.GetAccessor()] = true
		}
	})
}
