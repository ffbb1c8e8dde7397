package envimport

import (
	"maps"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

type variables = map[string]string

func checkImports(t *testing.T, accepted map[string]variables, rejected map[string]string) {
	t.Helper()
	for text, want := range accepted {
		if got, _, err := Import([]byte(text), Options{}); err != nil || !maps.Equal(got, want) {
			t.Errorf("%q is read as %q: %v", text, got, err)
		}
	}
	for text, want := range rejected {
		got, _, err := Import([]byte(text), Options{})
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q is read as %q: %v", text, got, err)
		}
	}
}

// The second variable of an export line became part of the first one's value.
func TestExportOfSeveralVariables(t *testing.T) {
	t.Parallel()
	const ambiguous = "line 1: a shell and a dotenv library"
	checkImports(t, map[string]variables{
		"export A=a B=b\nC=c":                 {"A": "a", "B": "b", "C": "c"},
		"export A='a a'\tB=\"b\nb\" C= # D=d": {"A": "a a", "B": "b\nb", "C": ""},
		"export A= B=x=y\r\n":                 {"A": "", "B": "x=y"},
		"export http_proxy=a no_proxy=b":      {"http_proxy": "a", "no_proxy": "b"},
		"export A='a B=b'":                    {"A": "a B=b"},
		"export A=a # B=b":                    {"A": "a"},
		"export A=two words":                  {"A": "two words"},
		"export A=-Xmx1g -Dmode=fast":         {"A": "-Xmx1g -Dmode=fast"},
		"export A=Server=x;User=y":            {"A": "Server=x;User=y"},
		"DSN=host=db user=app":                {"DSN": "host=db user=app"},
	}, map[string]string{
		"export RUN=now mode=hunter2":          ambiguous,
		"export DSN=host=db; export B=hunter2": ambiguous,
		"export A=hunter2; export B=b":         ambiguous,
		"export A=a && export B=hunter2":       ambiguous,
		"export A=a B=hunter2 C":               ambiguous,
		"export A=a B='hunter2'x":              ambiguous,
		"export A=a B=$A":                      "reference",
		"export A=a B=b A=c":                   "A is defined twice",
		"export A=a B=b\nB=c":                  "line 2: B is defined twice",
	})
}

// The YAML of an export could not be imported.
func TestImportOfYAML(t *testing.T) {
	t.Parallel()
	hard := variables{
		"Y": "no", "EMPTY": "", "NULL": "null", "OCTAL": "010", "LINES": "a\n  b\n\nc: d\n---\n", "INDENTED": " a\nb", "JSON": `{"a": [1]}`,
		"MARKS": "*a #b: 'c'", "BREAKS": "a\r\nb\u2028c\u0085", "LONG": strings.Repeat("word ", 100), "TAB": "a\n\tb",
	}
	exported, err := yaml.Marshal(hard)
	if err != nil {
		t.Fatal(err)
	}
	checkImports(t, map[string]variables{
		string(exported):                         hard,
		"# note\r\n---\r\nA: 010 # c\r\nB: 1.10": {"A": "010", "B": "1.10"},
		"URL=http://a: b":                        {"URL": "http://a: b"},
	}, map[string]string{
		"db:\n  password: hunter2": "line 1",
		"A: a\nB: [hunter2]":       "line 2",
		"A: a\nB: *hunter2":        "line 2",
		"A: a\nB: null":            "line 2",
		"A: a\nB=hunter2":          "line 2",
		"A: a\nA: hunter2":         "defined twice",
		"A: a\n---\nB: hunter2":    "more than one",
		"A: a\nB: hunter2: x":      "line 2",
		"---\n":                    "no variables",
	})
}
