package agent

import (
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/internal/dotenv"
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
		{"one name for two", "secret/app database/creds/ro", "", nil, dotenv.MapFlag(runtime.GOOS, "RO_PASSWORD", "database/creds/ro#password")},
		{"one name given twice", "", "X=secret/app#user X=secret/app#password", nil, "different names"},
		{"no name for a shell", "secret/odd", "", nil, dotenv.MapFlag(runtime.GOOS, "DB_HOST", "secret/odd#db-host")},
		{"that mended", "secret/odd", "DB_HOST=secret/odd#db-host", map[string]string{"DB_HOST": "h"}, ""},
		{"a name that steers the program", "secret/steer", "", nil, dotenv.MapFlag(runtime.GOOS, "STEER_LD_PRELOAD", "secret/steer#ld_preload")},
		{"the advice to allow it", "secret/steer", "", nil, dotenv.MapFlag(runtime.GOOS, "LD_PRELOAD", "secret/steer#ld_preload")},
		{"that on purpose", "", "LD_PRELOAD=secret/steer#ld_preload", map[string]string{"LD_PRELOAD": "x.so"}, ""},
		{"no fields", "secret/certificate", "", nil, "--map CERTIFICATE=secret/certificate"},
		{"no such field", "", "X=secret/app#pasword", nil, "its fields are: password, user"},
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
			got, err := (&Options{Paths: strings.Fields(c.paths), Mappings: mappings}).variables(contents, nil)
			if c.problem == "" && err != nil || c.problem != "" && (err == nil || !strings.Contains(err.Error(), c.problem)) {
				t.Fatalf("the error is %v, and should have %q", err, c.problem)
			}
			if d := cmp.Diff(c.want, got); d != "" {
				t.Error(d)
			}
		})
	}
}

func TestCaseAndPrefix(t *testing.T) {
	t.Parallel()
	const mixed = `{"TF_VAR_db":"a","http_proxy":"b"}`
	for _, c := range []struct {
		name, fields string
		options      Options
		want         map[string]string
		problem      string
	}{
		{"by default", mixed, Options{}, map[string]string{"TF_VAR_db": "a", "TF_VAR_DB": "a", "HTTP_PROXY": "b"}, ""},
		{"keep case", mixed, Options{KeepCase: true}, map[string]string{"TF_VAR_db": "a", "http_proxy": "b"}, ""},
		{"prefix", `{"path":"a","1Key":"b"}`, Options{Prefix: "App_"}, map[string]string{"App_PATH": "a", "App_1KEY": "b", "App_1Key": "b"}, ""},
		{"null", `{"a":null,"b":"null","c":[null]}`, Options{}, map[string]string{"A": "", "B": "null", "C": "[null]"}, ""},
		{"two spellings, one value", `{"Key":"a","KEY":"a"}`, Options{}, map[string]string{"Key": "a", "KEY": "a"}, ""},
		{"two spellings, two values", `{"Key":"a","KEY":"b"}`, Options{}, nil, "--keep-case"},
		{
			"a mapping takes precedence", `{"Key":"a","x":"b"}`,
			Options{Mappings: []Mapping{{"Key", "p", "x"}}},
			map[string]string{"KEY": "a", "Key": "b"},
			"",
		},
		{"lowercase and uppercase", `{"http_proxy":"a","HTTP_PROXY":"a"}`, Options{}, map[string]string{"http_proxy": "a", "HTTP_PROXY": "a"}, ""},
		{"keep case allows harmless spellings", `{"path":"a","Ld_Preload":"b"}`, Options{KeepCase: true}, map[string]string{"path": "a", "Ld_Preload": "b"}, ""},
		{"keep case allows no loader variable", `{"PATH":"a"}`, Options{KeepCase: true}, nil, "changes how the command runs"},
		{"nor does a prefix", `{"preload":"a"}`, Options{Prefix: "LD_"}, nil, "changes how the command runs"},
	} {
		if runtime.GOOS == "windows" && (c.problem == "--keep-case" || c.name == "keep case allows harmless spellings") {
			continue // names are case-insensitive there
		}
		c.options.Paths = []string{"p"}
		got, err := c.options.variables(map[string]content{"p": contentOfAnswer([]byte(c.fields))}, nil)
		if (err == nil) != (c.problem == "") || err != nil && !strings.Contains(err.Error(), c.problem) || !cmp.Equal(got, c.want) {
			t.Errorf("%s: got %v, %v", c.name, got, err)
		}
	}
}

// An account whose password is rotated was a changed one at each reading, because the answer also
// tells how long that password lasts. Elsewhere a field of that name is a value.
func TestScheduleIsNoValue(t *testing.T) {
	t.Parallel()
	for answer, want := range map[string]content{
		`{"username":"app","ttl":59,"rotation_period":60,"last_vault_rotation":"2026-12-24T05:00:00Z"}`:                       {all: `{"username":"app"}`, fields: map[string]string{"username": "app"}, account: true},
		`{"username":"app","ttl":3,"last_vault_rotation":"2026-12-24T05:00:00Z","pending":{"username":"app","password":"y"}}`: {all: `{"username":"app"}`, fields: map[string]string{"username": "app"}, account: true},
		`{"ttl":3}`: {all: `{"ttl":3}`, fields: map[string]string{"ttl": "3"}},
	} {
		want.data = answer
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
		if m, err := ParseMapping(text); err == nil && (!dotenv.IsName(m.Name) || m.Path == "") {
			t.Errorf("%q is %+v", text, m)
		}
	})
}

// The advice always had single quotes, which cmd.exe passes on to the program.
func TestAdviceIsQuotedForTheShell(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"linux", "a#it's", `--map 'N=a#it'\''s'`},
		{"windows", "a#b c", `--map "N=a#b c"`},
		{"windows", "a#$b", `--map "N=PATH#FIELD"`},
	} {
		if got := dotenv.MapFlag(c[0], "N", c[1]); got != c[2] {
			t.Errorf("got %s, want %s", got, c[2])
		}
	}
}

func TestOnlyUnmappedSteeringCausesAWarning(t *testing.T) {
	t.Parallel()
	var names []any
	o := Options{Mappings: []Mapping{{Name: "PathExt"}}, Log: func(_ string, args ...any) { names = append(names, args[0]) }}
	if o.warnOfSteering(map[string]string{"ComSpec": "", "COMSPEC": "", "PathExt": "", "USER": ""}); len(names) != 1 || names[0] != "COMSPEC" {
		t.Errorf("the warnings name %v", names)
	}
}
