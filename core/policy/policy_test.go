package policy

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func parse(t testing.TB, name, text string) *Policy {
	t.Helper()
	p, err := Parse(name, []byte(text))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// Policies have been written in many ways over the years, by hand and by tools. All of these say
// the same.
func TestWaysToWriteARule(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		`path "secret/data/app" { capabilities = ["read", "list"] }`,
		"path \"secret/data/app\"\n{\n  capabilities = [\"read\", \"list\",]\n}\n",
		"\r\n# note\r\npath \"secret/data/app\" {\r\n  capabilities = [\"read\", # why\r\n \"list\"]\r\n}",
		`path "secret/data/app" { "capabilities" = ["read"] policy = "read" }`,
		`path "/secret/data/app" { policy = "read", comment = "old" }`,
		`path "secret/data/app" { capabilities = ["read"] } path "secret/data/app" { capabilities = ["list"] }`,
		`name = "x" // no meaning` + "\n" + `/* note */ path "secret/data/\x61pp" { capabilities = ["read", "list"] }`,
		"path \"secret/data/app\" {\n comment = <<-END\n  path \"secret\" {\n  END\n capabilities = [\"read\", \"list\"]\n}",
		`{"path": {"secret/data/app": {"capabilities": ["read", "list"]}}}`,
		`{"path": [{"secret\/data/app": [{"capabilities": ["read"]}, {"capabilities": ["list"]}]}]}`,
		`{"path": {"secret/data/app": {"capabilities": ["read"]}, "secret/data/app": {"policy": "read"}}}`,
	} {
		p, err := Parse("app", []byte(text))
		if err != nil {
			t.Errorf("%v\n%s", err, text)
			continue
		}
		if c := New([]*Policy{p}, nil).Capabilities("secret/data/app", time.Time{}); c != Read|List {
			t.Errorf("%s: %s", c, text)
		}
	}
}

func TestMistakes(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`path "a" { capabilities = ["raed"] }`:                              `line 1: there is no capability "raed"`,
		"path \"a\" {\n  capabilities = [\"read\"]\npath \"b\" { }":         `line 1: the { has no }`,
		"path \"a\" {\n  capabilities [\"read\"]\n}":                        `line 2: a value was expected after "capabilities", not [`,
		"path \"a\" {\n  capabilities = [read]\n}":                          `line 2: read must stand in quotes`,
		"path \"a\" {\n  capabilities = [\"read\" \"list\"]\n}":             `line 2: a comma or ] was expected, not "list"`,
		"path \"a\" {\n  capabilities = \"read\"\n}":                        `line 2: capabilities needs a list`,
		"path \"a\" {\n  capabilities = [\"read\"]\n  capabilities = []\n}": `line 3: "capabilities" is there already, in line 2`,
		"path \"a\" {\n  capabilites = [\"read\"]\n}":                       `line 2: a rule has no "capabilites"`,
		"path \"a\" {\n}\nrule \"b\" {\n}":                                  `line 3: a policy is made of rules`,
		"path \"a\" {\n  policy = \"all\"\n}":                               `line 2: policy is "read", "write", "sudo" or "deny"`,
		"path {\n  capabilities = [\"read\"]\n}":                            `line 2: "capabilities" needs a block`,
		`path "a" "b" { }`:                                                  `line 1: a value was expected after "a", not "b"`,
		`path "a" = { }`:                                                    `line 1: a value was expected after "a", not =`,
		`path "a/+*" { }`:                                                   `line 1: the path "a/+*" ends in +*`,
		`path "a/{{identity.entity.name" { }`:                               `has {{ without }}`,
		`path "a/identity.entity.name}}" { }`:                               `has }} without {{`,
		`path "a/{{identity.entity.nam}}" { }`:                              `has the unknown template {{identity.entity.nam}}`,
		`path "a/{{identity.entity.metadata}}" { }`:                         `has the unknown template`,
		`path "a/{{identity.groups.names.x.custom_metadata.y}}" { }`:        `has the unknown template`,
		`path "a\nb" { }`:                                                   `has characters that cannot be seen`,
		`path "a" { min_wrapping_ttl = "2m" max_wrapping_ttl = 60 }`:        `line 1: max_wrapping_ttl is less than min_wrapping_ttl`,
		`path "a" { min_wrapping_ttl = "soon" }`:                            `min_wrapping_ttl is a duration such as`,
		`path "a" { min_wrapping_ttl = "-1s" }`:                             `min_wrapping_ttl is a duration such as`,
		`path "a" { expiration = "tomorrow" }`:                              `expiration is a time such as`,
		`path "a" { expiration = "0001-01-01T00:00:00Z" }`:                  `expiration is a time such as`,
		`{"path": {"a": []}}`:                                               `"a" needs a block`,
		`path "a" { allowed_parameters = [] }`:                              `"allowed_parameters" needs a block`,
		`path "a" { pagination_limit = -1 }`:                                `pagination_limit is a number`,
		`path "a" { comment capabilities = ["deny"] }`:                      `a value was expected after "capabilities"`,
		`path "a" { comment allowed_parameters { "x" = [] } }`:              `a comment is a text`,
		`path "a" { allowed_parameters = { "x" = "1" } }`:                   `the values of "x" need a list`,
		`path "a" { allowed_parameters = { "x" = ["1"] "X" = ["2"] } }`:     `has "X" twice`,
		`path "a" { denied_parameters = { "*" = ["1"] } }`:                  `"*" stands for all other parameters`,
		`path "a" { control_group = { factor "x" { } } }`:                   `control_group is not supported: Conclave cannot ask others`,
		`path "a" { comment = "x }`:                                         `line 1: the text in quotes has no end`,
		"/* note\n path":                                                    `line 1: the comment has no end`,
		"path \"a\" { comment = <<END\nx\n":                                 `the text after << has no end`,
		`{"path": {"a": {"capabilities": null}}}`:                           `null must stand in quotes`,
		`{"path": {}} path "a" { }`:                                         `nothing can follow the last }`,
		`path "a" { comment = "\q" }`:                                       `there is no such character`,
		"environment = \"dev\"\npath \"a\" { }\nenvironment = \"test\"":     `line 3: "environment" is there already, in line 1`,
		`environment = "" path "a" { }`:                                     `line 1: environment names one or more`,
		`environment = [] path "a" { }`:                                     `line 1: environment names one or more`,
		`environment "dev" { path "a" { } }`:                                `line 1: environment needs a list`,
		`environment = "{{identity.entity.metadata.environment}}"`:          `line 1: environment takes no templates`,
		`path "a" { environment = "dev" }`:                                  `line 1: environment is for a whole policy`,
		`path 'a' { }`:                                                      `'\''`,
		`path "` + strings.Repeat("a/", maxPath) + `" { }`:                  `the path is longer than 4096 bytes`,
		"\xff":                         `is not UTF-8`,
		strings.Repeat("#", maxText+1): `is longer than 512 KiB`,
		`path "a" { allowed_parameters = { x = ` + strings.Repeat("[", 1e5) + `}}`: `values lie too deep in each other`,
		strings.Repeat(`a { `, 1e5):         `values lie too deep in each other`,
		strings.Repeat(`a `, 1e5):           `a value was expected after "a"`,
		"path \"a\" {\n  x = 1\n  y = 2\n}": `line 2: a rule has no "x"; line 3: a rule has no "y"`,
	} {
		_, err := Parse("app", []byte(text))
		if !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), want) || !strings.HasPrefix(err.Error(), `policy "app"`) {
			t.Errorf("%.80q: %.300v, not %s", text, err, want)
		}
	}
}

func TestManyMistakesAreToldInPart(t *testing.T) {
	t.Parallel()
	_, err := Parse("app", []byte(strings.Repeat("x = 1\n", 1000)))
	if n := strings.Count(err.Error(), "line"); n != maxMistakes || !strings.HasSuffix(err.Error(), "; and more") {
		t.Error(n, err)
	}
}

func TestNames(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"default", "app-prod_1.ro", "7", "team:a@b", "team/app"} {
		if err := CheckName(name); err != nil {
			t.Error(err)
		}
	}
	for _, name := range []string{
		"", "root", "Root", "RooT", " root", "root ", "../root", "a/../../root", "a//b", "/a", "a/", "a..b", ".a", "r\u00f6ot", "ro\u043et", "roo\u0074\u200b", "a\nb", `ro\u006ft`,
		strings.Repeat("a", engine.MaxPolicyName+1),
	} {
		if _, err := Parse(name, nil); !fault.Is(err, fault.Invalid) {
			t.Errorf("%q: %v", name, err)
		}
	}
}

func TestWarnings(t *testing.T) {
	t.Parallel()
	p := parse(t, "app", `
path "secret/*/app" { capabilities = ["read"] }
path "secret/../app" { capabilities = ["read"] }
path "secret/app/" { capabilities = ["read", "list"] }
path "secret/list/" { capabilities = ["list"] }
path "secret//app" { capabilities = ["read"] }
path "*" { capabilities = ["read"] }
path "secret/*" { capabilities = ["read"] }
path "secret/data/near/*" { capabilities = ["stale"] }
`)
	var lines []int
	for _, w := range p.Warnings {
		lines = append(lines, w.Line)
	}
	if diff := cmp.Diff([]int{2, 3, 4, 6, 9}, lines); diff != "" {
		t.Error(diff)
	}
}

// A dollar sign with a brace begins an expression in other files of this syntax, never in a policy.
func TestDollarIsPlainText(t *testing.T) {
	t.Parallel()
	acl := New([]*Policy{parse(t, "app", `path "secret/${env}/$${x}/%{y}" { capabilities = ["read"] }`)}, nil)
	if !acl.Decide(&Question{Path: "secret/${env}/$${x}/%{y}", Capability: Read}).Allowed {
		t.Error("the path does not stand for itself")
	}
}

func TestRootIsNoPolicy(t *testing.T) {
	t.Parallel()
	q := &Question{Path: "secret/data/app", Capability: Read | Sudo}
	if !Root().Decide(q).Allowed || Root().Capabilities("x", time.Time{}) != Deny-1 {
		t.Error("the root token may do everything")
	}
	if New([]*Policy{{Name: "root"}}, nil).Decide(q).Allowed {
		t.Error("a policy named root allows something")
	}
}

func TestQuestionWithoutCapabilityOrTime(t *testing.T) {
	t.Parallel()
	acl := New([]*Policy{parse(t, "app", `
path "a" { capabilities = ["read"] }
path "b" { capabilities = ["read"] expiration = "2100-01-01T00:00:00Z" }`)}, nil)
	for _, q := range []Question{{Path: "a"}, {Path: "a", Capability: Deny}, {Path: "b", Capability: Read}} {
		if d := acl.Decide(&q); d.Allowed {
			t.Errorf("%+v is allowed", q)
		}
	}
}

func TestDecideDoesNotAllocate(t *testing.T) {
	acl := New(company(t, 100), nil)
	now := time.Now()
	if n := testing.AllocsPerRun(100, func() {
		acl.Decide(&Question{Path: "secret/data/team-77/app/db", Capability: Read, Now: now})
		acl.Decide(&Question{Path: "secret/metadata/team-77", Capability: List, Now: now})
		acl.Decide(&Question{Path: "secret/data/team-77/admin/x", Capability: Read, Now: now})
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

// Whoever has no pinned policies costs nobody a look at the secret.
func TestPinned(t *testing.T) {
	t.Parallel()
	acl := New([]*Policy{parse(t, "dev", `environment = "dev" path "a/*" { capabilities = ["read"] } path "b" { capabilities = ["deny"] }`), parse(t, "app", `path "a/b" { capabilities = ["read"] }`)}, nil)
	for question, want := range map[string]bool{"read a/x": true, "read a/b": false, "read b": false, "read c": false, "list a": true} {
		if got := acl.Pinned(call(t, question)); got != want {
			t.Errorf("%s: %t", question, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add(`path "secret/+/a*" { capabilities = ["read"] allowed_parameters = { "x" = ["*a", ["b"]] } }`, "secret/x/a")
	f.Add(`{"path": {"a/{{identity.entity.name}}": {"policy": "write", "expiration": "2030-01-01T00:00:00Z"}}}`, "a/b")
	f.Add(`environment = ["dev", "test"] path "a" { capabilities = ["list", "read"] }`, "a")
	f.Add("path \"a\" {\n comment = <<-E\n x\n E\n min_wrapping_ttl = 5 }", "a")
	f.Fuzz(func(t *testing.T, text, path string) {
		p, err := Parse("app", []byte(text))
		if err != nil {
			if p != nil || !fault.Is(err, fault.Invalid) {
				t.Errorf("%v, %v", p, err)
			}
			return
		}
		acl := New([]*Policy{p, p}, &Subject{Entity: Named{Name: "b"}})
		for _, c := range []Capability{Read, List} {
			q := &Question{Path: path, Capability: c, Now: time.Unix(1, 0)}
			if d := acl.Decide(q); d.Allowed != (d.Reason == Granted) || d.Allowed && acl.Capabilities(path, q.Now)&c == 0 || acl.Explain(q) == "" {
				t.Errorf("%+v", d)
			}
		}
	})
}
