package agent

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestNames(t *testing.T) {
	t.Parallel()
	contents := map[string]content{
		"secret/app":         {all: `{"user":"app","password":"a"}`, fields: map[string]string{"user": "app", "password": "a"}},
		"database/creds/ro":  {fields: map[string]string{"username": "v-1", "password": "b"}},
		"secret/odd":         {fields: map[string]string{"db-host": "h"}},
		"secret/steer":       {fields: map[string]string{"ld_preload": "x.so"}},
		"secret/certificate": {all: "PEM"},
	}
	for _, c := range []struct {
		name, paths, mappings string
		want                  map[string]string
		problem               string // a part of the error
	}{
		{"fields by their names", "secret/app", "", map[string]string{"USER": "app", "PASSWORD": "a"}, ""},
		{"a field alone", "", "PW=secret/app#password", map[string]string{"PW": "a"}, ""},
		{"all of a path", "", "APP=secret/app CERT=secret/certificate", map[string]string{"APP": `{"user":"app","password":"a"}`, "CERT": "PEM"}, ""},
		{"a field with another name", "secret/app", "PW=secret/app#password", map[string]string{"USER": "app", "PW": "a"}, ""},
		{
			"two paths", "secret/app database/creds/ro", "RO_PASSWORD=database/creds/ro#password",
			map[string]string{"USER": "app", "PASSWORD": "a", "USERNAME": "v-1", "RO_PASSWORD": "b"},
			"",
		},
		{"one name for two", "secret/app database/creds/ro", "", nil, "--map 'RO_PASSWORD=database/creds/ro#password'"},
		{"one name given twice", "", "X=secret/app#user X=secret/app#password", nil, "different names"},
		{"no name for a shell", "secret/odd", "", nil, "--map 'DB_HOST=secret/odd#db-host'"},
		{"that mended", "secret/odd", "DB_HOST=secret/odd#db-host", map[string]string{"DB_HOST": "h"}, ""},
		{"a name that steers the program", "secret/steer", "", nil, "--map 'STEER_LD_PRELOAD=secret/steer#ld_preload'"},
		{"that on purpose", "", "LD_PRELOAD=secret/steer#ld_preload", map[string]string{"LD_PRELOAD": "x.so"}, ""},
		{"no fields", "secret/certificate", "", nil, "--map CERTIFICATE=secret/certificate"},
		{"no such field", "", "X=secret/app#pasword", nil, "there are: password, user"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var mappings []Mapping
			for text := range strings.FieldsSeq(c.mappings) {
				m, err := ParseMapping(text)
				if err != nil {
					t.Fatal(err)
				}
				mappings = append(mappings, m)
			}
			got, err := variables(strings.Fields(c.paths), mappings, contents)
			if c.problem == "" && err != nil || c.problem != "" && (err == nil || !strings.Contains(err.Error(), c.problem)) {
				t.Fatalf("the error is %v, and should have %q", err, c.problem)
			}
			if d := cmp.Diff(c.want, got); d != "" {
				t.Error(d)
			}
		})
	}
}

// An account whose password is rotated was a changed one at each reading, because the answer also
// tells how long that password lasts. Elsewhere a field of that name is a value.
func TestScheduleIsNoValue(t *testing.T) {
	t.Parallel()
	for answer, want := range map[string]content{
		`{"username":"app","ttl":59,"rotation_period":60,"last_vault_rotation":"2026-12-24T05:00:00Z"}`:                       {all: `{"username":"app"}`, fields: map[string]string{"username": "app"}},
		`{"username":"app","ttl":3,"last_vault_rotation":"2026-12-24T05:00:00Z","pending":{"username":"app","password":"y"}}`: {all: `{"username":"app"}`, fields: map[string]string{"username": "app"}},
		`{"ttl":3}`: {all: `{"ttl":3}`, fields: map[string]string{"ttl": "3"}},
	} {
		if d := cmp.Diff(want, contentOfAnswer([]byte(answer)), cmp.AllowUnexported(content{})); d != "" {
			t.Error(d)
		}
	}
}

func FuzzMapping(f *testing.F) {
	for _, text := range []string{"A=b#c", "A=b", "=b", "A", "A=#c", "1=b#c"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if m, err := ParseMapping(text); err == nil && (!nameable.MatchString(m.Name) || m.Path == "") {
			t.Errorf("%q is %+v", text, m)
		}
	})
}
