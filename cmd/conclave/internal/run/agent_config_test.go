package run

import (
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/agent"
)

// saved writes a configuration with a directory, and the template app.tpl beside it.
func saved(t *testing.T, text string) (file string) {
	dir := t.TempDir()
	for name, content := range map[string]string{"agent.hcl": "directory = " + strconv.Quote(dir) + "\r\n" + text, "app.tpl": "\ufeffa\r\n", "empty.tpl": ""} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return filepath.Join(dir, "agent.hcl")
}

func TestBlocksInheritSettings(t *testing.T) {
	t.Parallel()
	config, _, err := readConfig(saved(t, `
		group = "app"
		mode  = 0440
		on_change { command = ["reload"] }
		template "app.conf" {
			source = "app.tpl"
			mode   = "0640"
			on_change {
				command = ["notify", "a b"]
				timeout = "1d"
			}
		}
		file "key" {
			path  = "secret/api"
			field = "key"
			owner = 1000
		}
		fields "db/" { path = "secret/db" }`))
	if err != nil {
		t.Fatal(err)
	}
	reload := agent.Action{Command: []string{"reload"}}
	want := []agent.Output{
		{Name: "app.conf", Template: &agent.Template{Text: "a\r\n"}, Group: "app", Mode: 0o640, OnChange: []agent.Action{reload, {Command: []string{"notify", "a b"}, Timeout: 24 * time.Hour}}},
		{Name: "key", Path: "secret/api", Field: "key", Owner: "1000", Group: "app", Mode: 0o440, OnChange: []agent.Action{reload}},
		{Name: "db", Path: "secret/db", Fields: true, Group: "app", Mode: 0o440, OnChange: []agent.Action{reload}},
	}
	if diff := cmp.Diff(want, config.Outputs); diff != "" {
		t.Error(diff)
	}
}

func TestAllProblemsAreListed(t *testing.T) {
	t.Parallel()
	for text, problems := range map[string][]string{
		``:                                      {"no files are configured"},
		`auto_auth {}`:                          {"Vault Agent"},
		"mdoe = \"0640\"\nonchange {}":          {"line 2", `"mode"`, "line 3"},
		`template "a" { contents = "${HOME}" }`: {"$${"},
		`on_denial = "remove"
		trust_interval = "1ms"
		trust "krl" { paths = ["ssh/krl"] }
		trust "none" { paths = [] }
		certificate "a" { path = "pki/root/generate/internal" }
		certificate "b" {
			path            = "ssh/sign/host"
			public_key_file = "empty.tpl"
		}`: {"at least 1s", "krl: on_denial", "paths is empty", "issues certificates", "the .pub file"},
		`on_denial = "delete"
		cluster { cert_file = "a" }
		on_change { timeout = "30" }
		file "../a" { path = "secret/a#b" }
		file "b" { path = "/" }
		file "b/c" {
			path = "secret/a"
			mode = "0666"
		}
		template "b" { source = "none.tpl" }
		template "e" { source = "empty.tpl" }
		template "c" { mode = "rw" }
		template "d" { contents = "{{ plugin }}" }`: {
			"invalid on_denial", "key_file", "invalid timeout", "either a command or a signal", "invalid file name", "contains #", "path is empty",
			"both a file and the directory", "nobody else write", "used twice", "none.tpl", "empty.tpl is empty", "either source or contents", "invalid mode", "cannot run programs",
		},
	} {
		_, _, err := readConfig(saved(t, text))
		for _, problem := range problems {
			if err == nil || !strings.Contains(err.Error(), problem) {
				t.Errorf("%q is not in: %v", problem, err)
			}
		}
	}
}

func TestIdentityOfTheFileReplacesTheEnvironment(t *testing.T) {
	for _, name := range []string{"CONTEXT", "ADDR", "CACERT", "NAMESPACE", "CLIENT_CERT", "CLIENT_KEY", "TOKEN", "TOKEN_FILE", "AUTH", "ROLE", "JWT_FILE"} {
		t.Setenv("CONCLAVE_"+name, "inherited")
	}
	file := saved(t, "fields \".\" { path = \"secret/a\" }\ncluster { token_file = \"token\" }")
	_, connection, err := readConfig(file)
	if err == nil {
		err = connection.export()
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string]string{"ADDR": "inherited", "TOKEN": "", "AUTH": "", "TOKEN_FILE": filepath.Join(filepath.Dir(file), "token")} {
		if got := os.Getenv("CONCLAVE_" + name); got != want {
			t.Errorf("CONCLAVE_%s is %q, not %q", name, got, want)
		}
	}
}

func TestReferenceHasEverySetting(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../../docs/reference/agent.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range []any{configFile{}, delivery{}, clusterBlock{}, templateBlock{}, fileBlock{}, fieldsBlock{}, certificateBlock{}, trustBlock{}, actionBlock{}} {
		for field := range reflect.TypeOf(block).Fields() {
			name, kind, _ := strings.Cut(field.Tag.Get("hcl"), ",")
			if kind != "label" && kind != "remain" && !regexp.MustCompile("(?m)^\\| `"+name+"[` ]").Match(page) {
				t.Errorf("no row describes %s", name)
			}
		}
	}
}

func TestSpaceAfterHeredocMarker(t *testing.T) {
	t.Parallel()
	const text = "x = <<END \n"
	config, _, err := readConfig(saved(t, "template \"a\" {\ncontents = <<EOT \n"+text+"EOT\n}\ntemplate \"b\" {\ncontents = <<-EOT\t \r\n"+text+"EOT \n}\n"))
	if err != nil {
		t.Fatal(err)
	}
	for _, o := range config.Outputs {
		if o.Template.Text != text {
			t.Errorf("%s has %q", o.Name, o.Template.Text)
		}
	}
}
