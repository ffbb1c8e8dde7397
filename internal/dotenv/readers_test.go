package dotenv

import (
	"cmp"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

var ordinaryValues = []string{"", "it's", "pa$$word#1", `C:\dir\new`, `{"a":"b=","c":"d\n"}`, "postgres://db/a?b=c&d=%20", " é ", "$(true)"}

const pem = "-----BEGIN X-----\nabc=\n-----END X-----\n"

func TestOrdinaryValuesNeedNoWarning(t *testing.T) {
	t.Parallel()
	for _, value := range ordinaryValues {
		if got := Misread([]Variable{{"A", value}}); got != nil {
			t.Errorf("%q: %q", value, got)
		}
	}
	// Ruby's dotenv has no form of a line break that both 2.4 and 3 read.
	if got := Misread([]Variable{{"A", pem}}); len(got) != 1 || !strings.HasPrefix(got[0], "Ruby") {
		t.Errorf("PEM: %q", got)
	}
}

func TestLibrariesReadWhatNoWarningNames(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "it needs Debian's python3-dotenv, php-vlucas-phpdotenv and ruby-dotenv, and conda-forge's docker-compose")
	r := rand.New(rand.NewPCG(testsize.Seed(t), 0))
	pieces := []string{"'", `"`, "`", `\`, `\n`, "\n", "\r", "$", "$5", "${A}", "$(true)", "#", " ", "\t", "=", "!", "a", "B=", "export", "鍵", "🔑", "\u0085", "\u00a0", "\u2028", "\ufeff", "\x01", "\f"}
	values := append([]string{pem, "it's $HOME"}, ordinaryValues...)
	for range 4000 {
		var b strings.Builder
		for range r.IntN(8) {
			b.WriteString(pieces[r.IntN(len(pieces))])
		}
		values = append(values, b.String())
	}
	compose := filepath.Join(cmp.Or(os.Getenv("CONCLAVE_TEST_SERVERS"), "/opt/conclave"), "docker-compose/bin/docker-compose")
	for reader, script := range map[string]string{
		"python-dotenv": `/usr/bin/python3 -c 'import dotenv, json; print(json.dumps(dotenv.dotenv_values("a.env")))'`,
		"phpdotenv":     `php -r 'require "Dotenv/autoload.php"; echo json_encode(Dotenv\Dotenv::parse(file_get_contents("a.env")));'`,
		"Ruby's dotenv": `ruby -E utf-8 -rdotenv -rjson -e 'puts Dotenv::Parser.call(File.read("a.env")).to_json'`,
		// The output is a Compose file again, in which $ is doubled.
		"Docker Compose": `echo 'services: {a: {image: a, env_file: a.env}}' | "$0" -p a -f - config --format json | jq .services.a.environment | sed 's/\$\$/$/g'`,
	} {
		t.Run(reader, func(t *testing.T) {
			var all []Variable
			for i, value := range values {
				v := Variable{fmt.Sprint("V", i), value}
				if !slices.ContainsFunc(Misread([]Variable{v}), func(w string) bool { return strings.HasPrefix(w, reader) }) {
					all = append(all, v)
				}
			}
			text, err := ForLibrary(all)
			c := exec.Command("sh", "-c", "cat >a.env; "+script, compose)
			c.Dir, c.Stdin, c.Stderr = t.TempDir(), strings.NewReader(text), t.Output()
			out, failure := c.Output()
			var got map[string]string
			if err = cmp.Or(err, failure, json.Unmarshal(out, &got)); err != nil || len(all) < len(values)/2 {
				t.Fatalf("%d variables: %v: %.300s", len(all), err, out)
			}
			for _, v := range all {
				if value, ok := got[v.Name]; !ok || value != v.Value {
					t.Errorf("%s is %q, want %q", v.Name, value, v.Value)
				}
			}
		})
	}
}
