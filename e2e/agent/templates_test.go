//go:build accept && linux

package agent

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// write is a request that both Vault and Conclave accept.
type write struct {
	path  string
	input any
}

func fixtures(t *testing.T) []write {
	type object = map[string]any
	kv := func(name string, data any) write { return write{"secret/data/shop/" + name, object{"data": data}} }
	keystore := make([]byte, 600)
	_, _ = rand.Read(keystore)
	certificate := testca.New(t, "shop").PEM()
	return []write{
		kv("db", object{"username": "shop", "password": rand.Text() + `<&>"'\ /?%é☃`, "host": "DB.example", "port": 5432, "tls": true}),
		kv("api", object{"api-key": rand.Text(), "app.name": "it's a shop", "empty": ""}),
		kv("settings", json.RawMessage(`{"limits":{"big":9007199254740991,"ratio":0.25,"link":"https://a.example/?b=1&c=<d>"},"tags":["a",1,true],"none":null,`+
			`"octal":"0123","yes":"yes","motto":"`+strings.Repeat("a long line that is folded ", 6)+`"}`)),
		kv("tls", object{"certificate": certificate, "chain": []string{certificate, "\n" + certificate}}),
		kv("keystore", object{"content": keystore}),
		kv("cluster", object{
			"hosts": "a.example, b.example,c.example\n", "options": "mode=fast;invalid;url=a=b", "workers": "3", "debug": "1", "ratio": "0.3",
			"account": `{"project":"shop","quota":2500000000,"scopes":["read","write"]}`, "document": "name: shop\nitems: [1, 2]\n",
		}),
		kv("users/mia", object{"password": rand.Text()}),
		kv("users/ben", object{"password": rand.Text()}),
		kv("signing", object{"key": rand.Text()}),
		{"secret/metadata/shop/signing", object{"custom_metadata": object{"team": "payments"}, "delete_version_after": "1000h"}},
		kv("signing", object{"key": rand.Text()}),
		{"sys/mounts/legacy", object{"type": "kv", "options": object{"version": "1"}}},
		{"legacy/shop", object{"id": rand.Text(), "count": 12}},
	}
}

// addLocal creates what only the templates whose names begin with "local-" read.
func (s *site) addLocal(database *dbtest.Server) {
	for name, value := range map[string]string{"text": "plain", "binary": "\xff\x00"} {
		_, err := s.operator.KV("secret").Put(s.Context(), "local/"+name, client.Bytes([]byte(value)))
		s.must(err)
	}
	database.Exec("CREATE ROLE shop LOGIN")
	s.write("sys/mounts/database", map[string]string{"type": "database"})
	s.write("database/config/shop", map[string]string{
		"plugin_name": "postgresql", "allowed_roles": "*", "username": database.User, "password": database.Password,
		"connection_url": "postgresql://{{username}}:{{password}}@" + database.Address() + "/postgres",
	})
	s.write("database/roles/shop", map[string]string{"db_name": "shop", "default_ttl": "1h"})
	s.write("database/static-roles/shop", map[string]string{"db_name": "shop", "username": "shop", "rotation_period": "24h"})
}

// Both agents read the same Conclave cluster. At full size, vault agent also reads a Vault server
// with the same secrets.
func TestTemplatesMatchVaultAgent(t *testing.T) {
	t.Parallel()
	harness.VaultProgram(t)
	archive, err := txtar.ParseFile("testdata/templates.txtar")
	if err != nil || len(archive.Files) < 20 {
		t.Fatalf("too few templates: %v", err)
	}
	database, s, writes := dbtest.PostgreSQL(t), newSite(t), fixtures(t)
	for _, w := range writes {
		s.write(w.path, w.input)
	}
	s.addLocal(database)

	settings := map[string]string{"delimiters": "left_delimiter = \"[[\"\nright_delimiter = \"]]\"", "lenient": "error_on_missing_key = false"}
	ours := fmt.Sprintf("directory = %q\n%s", s.path("ours"), s.connection)
	for _, f := range archive.Files {
		ours += fmt.Sprintf("template %q {\nsource = %q\n%s\n}\n", f.Name, s.save(f.Name+".tpl", string(f.Data)), settings[f.Name])
	}
	run := func(x *exec.Cmd) {
		x.Env = append(x.Env, "APP_NAME=shop")
		if out, err := x.CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", x, err, out)
		}
	}
	run(exec.CommandContext(t.Context(), s.binary, "agent", "--once", "--config", s.save("ours.hcl", ours)))

	compare := func(name, address, token string, local bool) (compared int) {
		theirs := "exit_after_auth = true\ntemplate_config { exit_on_retry_failure = true }\n"
		var files []string
		for _, f := range archive.Files {
			if local || !strings.HasPrefix(f.Name, "local-") {
				files = append(files, f.Name)
				theirs += fmt.Sprintf("template {\nsource = %q\ndestination = %q\n%s\n}\n", s.path(f.Name+".tpl"), f.Name, settings[f.Name])
			}
		}
		run(s.vaultAgent(name, address, token, theirs))
		for _, file := range files {
			want, err := os.ReadFile(s.path(name, file))
			s.must(err)
			got, err := os.ReadFile(s.path("ours", file))
			if err != nil || string(got) != string(want) || len(strings.TrimSpace(string(got))) == 0 {
				t.Errorf("%s, %s: %v\nconclave agent: %q\nvault agent:    %q", name, file, err, got, want)
			}
		}
		return len(files)
	}
	all := compare("with-conclave", s.cluster.Nodes[0].HTTP(), s.cluster.RootToken, true)
	if testsize.Short() {
		return
	}
	vault := harness.StartVault(t, 1)
	for _, w := range writes {
		s.must(vault.Call("POST", w.path, w.input, nil))
	}
	s.save("ca.crt", vault.CA)
	harness.Report(t, "20 templates", "%d templates are equal with both agents on Conclave, and %d with vault agent on Vault", all, compare("with-vault", vault.Address, vault.Token, false))
}
