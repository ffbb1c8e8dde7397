//go:build accept && linux

package clients

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// installNode is shared, because "npm ci" first removes what another test may be using.
var installNode = sync.OnceValues(func() ([]byte, error) {
	c := exec.Command("npm", "ci", "--ignore-scripts", "--no-audit", "--no-fund")
	c.Dir = "node"
	return c.CombinedOutput()
})

func needNodePackages(t *testing.T) {
	t.Helper()
	if out, err := installNode(); err != nil {
		t.Fatalf("npm ci: %v\n%s", err, out)
	}
}

func awkwardValues(t *testing.T) map[string]string {
	r := rand.New(rand.NewPCG(testsize.Seed(t), 0))
	pieces := []string{"'", `"`, "`", `\`, `\n`, `\r`, "\n", "\r", "\r\n", "$", "$5", "${A}", "$(true)", "#", " ", "\t", "=", "!", "a", "B=", "é", "鍵", "🔑", "\u00a0", "\u2028", "\ufeff", "\x01", "\x7f"}
	values := map[string]string{"PRICE": "it's $5", "IMPOSSIBLE": "'\"`#\n"}
	for i := range 488 {
		var b strings.Builder
		for range r.IntN(14) {
			b.WriteString(pieces[r.IntN(len(pieces))])
		}
		values[fmt.Sprint("V", i)] = b.String()
	}
	return values
}

// TestExportsReadBack gives each export to its real reader, and to "conclave env import".
func TestExportsReadBack(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("npm"); err != nil {
		t.Skip("needs npm (Debian package npm)")
	}
	needNodePackages(t)
	cluster, dir, values := harness.Start(t, harness.Options{Nodes: 1}), t.TempDir(), awkwardValues(t)
	env := func(stdin string, args ...string) {
		cluster.Run(stdin, append([]string{"env", "--app=web/orders"}, args...)...)
	}
	read := func(reader string, args ...string) {
		t.Helper()
		var got map[string]string
		out, err := exec.Command(args[0], args[1:]...).Output()
		if err = cmp.Or(err, json.Unmarshal(out, &got)); err != nil {
			t.Fatal(reader, err)
		}
		for name, want := range values {
			if value, ok := got[name]; !ok || value != want {
				t.Errorf("%s: %s is %q, want %q", reader, name, value, want)
			}
		}
	}
	export := func(format string) string {
		file := filepath.Join(dir, format)
		env("", "export", file, "--format", format)
		env("", "import", file, "--env", format)
		env("", "export", file+".json", "--env", format)
		read("import of "+format, "cat", file+".json")
		return file
	}
	cluster.Run(`{"environments": ["dev", "json", "shell", "dotenv"]}`, "write", "sys/services/web/orders", "-")
	all, _ := json.Marshal(values)
	env(string(all), "import", "-")
	read("JSON", "cat", export("json"))
	read("bash", "bash", "-ec", `. "$0"; node -p 'JSON.stringify(process.env)'`, export("shell"))

	out, err := cluster.Try("", "env", "export", "--app=web/orders")
	names := regexp.MustCompile(`\b(IMPOSSIBLE|PRICE|V\d+)\b`).FindAllString(fmt.Sprint(out, err), -1)
	if err == nil || !slices.Contains(names, "IMPOSSIBLE") {
		t.Fatalf("the dotenv export did not name the value that it cannot hold: %v", err)
	}
	check := exec.Command("node", append([]string{"node/dotenv.mjs", "unquotable", filepath.Join(dir, "json")}, names...)...)
	if out, err := check.CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
	maps.DeleteFunc(values, func(name, _ string) bool { return slices.Contains(names, name) })
	env("", append([]string{"unset"}, names...)...)
	read("dotenv", "node", "node/dotenv.mjs", "read", export("dotenv"))
	t.Logf("the dotenv export holds %d values", len(values))
}
