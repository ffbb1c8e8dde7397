package vaulthttp_test

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

// endpoint is a row of testdata/endpoints.tsv, which has every endpoint that Vault and OpenBao
// document or their clients call.
type endpoint struct {
	path, method, verdict, remark string
	pattern                       *regexp.Regexp
	fixed                         int
}

func endpoints(t *testing.T) (all []*endpoint) {
	t.Helper()
	text, err := os.ReadFile("testdata/endpoints.tsv")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.SplitSeq(strings.TrimSuffix(string(text), "\n"), "\n") {
		f := strings.Split(line, "\t")
		if len(f) != 4 {
			t.Fatalf("a row has the fields path, method, verdict and remark: %q", line)
		}
		if f[0] == "path" {
			continue
		}
		e := &endpoint{path: f[0], method: f[1], verdict: f[2], remark: f[3]}
		e.pattern = template(f[0])
		e.fixed = len(regexp.MustCompile(`:[\w-]+`).ReplaceAllString(f[0], ""))
		all = append(all, e)
	}
	return all
}

// template makes a pattern of a path like "/auth/approle/role/:role_name". Mounts of the exchanges
// have the usual names.
func template(path string) *regexp.Regexp {
	path, _, _ = strings.Cut(path, "?")
	path = strings.NewReplacer("/:secret-mount-path/", "/secret/", "/:kv-v1-mount/", "/kv/").Replace(path)
	p := regexp.QuoteMeta(path)
	p = regexp.MustCompile(`\\\((/[^)]*)\\\)`).ReplaceAllString(p, `($1)?`) // what may be left out
	p = regexp.MustCompile(`:(path|prefix)\b`).ReplaceAllString(p, `.+`)
	p = regexp.MustCompile(`:[\w-]+`).ReplaceAllString(p, `[^/]+`)
	return regexp.MustCompile("^" + p + "/?$")
}

func writes(method string) string {
	if method == "PUT" {
		return "POST"
	}
	return method
}

// played returns which endpoints the exchanges show, by a request that was answered as it should.
func played(t *testing.T, all []*endpoint) map[*endpoint]bool {
	t.Helper()
	files, err := filepath.Glob("testdata/exchanges/*.txt")
	if err != nil {
		t.Fatal(err)
	}
	shown := map[*endpoint]bool{}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for block := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n\n") {
			x := parse(t, file, block)
			if x.method == "" || !strings.HasPrefix(x.want, "2") && !strings.Contains(strings.Join(x.remarks, " "), "(as documented)") {
				continue
			}
			path, query, _ := strings.Cut(x.path, "?")
			method := writes(x.method)
			if method == "GET" && strings.Contains(query, "list=true") {
				method = "LIST"
			}
			var best *endpoint
			for _, e := range all {
				if writes(e.method) == method && e.pattern.MatchString("/"+path) && (best == nil || e.fixed > best.fixed) {
					best = e
				}
			}
			if best != nil {
				shown[best] = true
			}
			for _, e := range all { // a list by GET is documented as an endpoint of its own here and there
				if best != nil && e.path == best.path+"?list=true" {
					shown[e] = true
				}
			}
		}
	}
	return shown
}

// TestEndpoints holds the table against the server: what it calls served has an exchange, and what
// is not served answers an error in Vault's form. docs/reference/vault-compatibility.md is made
// from the table, by -rewrite.
func TestEndpoints(t *testing.T) {
	t.Parallel()
	all := endpoints(t)
	shown := played(t, all)
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	u.do("POST", "sys/auth/jwt", `{"type": "jwt"}`)
	for _, e := range all {
		switch e.verdict {
		case "same", "differs":
			if !shown[e] {
				t.Errorf("%s %s is called %q, but no exchange in testdata shows it", e.method, e.path, e.verdict)
			}
			if e.verdict == "differs" && e.remark == "" {
				t.Errorf("%s %s: say how it differs", e.method, e.path)
			}
		case "not yet", "never":
			if shown[e] {
				t.Errorf("%s %s is called %q, and an exchange shows it", e.method, e.path, e.verdict)
			}
			path, _, _ := strings.Cut(strings.TrimPrefix(e.path, "/"), "?")
			path = strings.Replace(path, `(root\|recovery)`, "root", 1)
			path = regexp.MustCompile(`\(.*\)`).ReplaceAllString(path, "")
			path = regexp.MustCompile(`:[\w-]+`).ReplaceAllString(path, "some")
			status, answer := u.do(strings.ReplaceAll(e.method, "ACME", "POST"), strings.TrimSuffix(path, "/"), "{}", "Content-Type: application/merge-patch+json")
			said := at(answer, "errors.0")
			if status/100 != 4 || said == "<nil>" || strings.HasPrefix(said, "no mount takes") || strings.HasPrefix(said, "not available yet") != (e.verdict == "not yet") {
				t.Errorf("%s %s is not served, and answers %d %v", e.method, e.path, status, answer)
			}
		default:
			t.Errorf("%s %s: the verdict is same, differs, not yet or never", e.method, e.path)
		}
	}
	document(t, all)
}

const (
	compatibility = "../../docs/reference/vault-compatibility.md"
	readme        = "../../README.md"
)

var figure = regexp.MustCompile(`of \d+ documented endpoints \d+ are served`)

func document(t *testing.T, all []*endpoint) {
	t.Helper()
	count := map[string]int{}
	for _, e := range all {
		count[e.verdict]++
	}
	input, err := os.ReadFile("testdata/input.md")
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	fmt.Fprintf(&b, `# Vault's HTTP API, endpoint by endpoint

Port 8200 of every node speaks Vault's HTTP API: point VAULT_ADDR at one, and VAULT_CACERT at the certificate of the cluster's authority.
Of %d endpoints that Vault and OpenBao document, %d answer the same, %d differ as told here, %d are not there yet and %d never will be.
The exchanges in transport/vaulthttp/testdata/exchanges show a request and its answer for each that is served. What is not there yet answers "not available yet".
A write with a field that is unknown here is refused if the field could be a limit; the error names the field to use instead. Other unknown fields are ignored with a warning.

%s
| endpoint | | |
|---|---|---|
`, len(all), count["same"], count["differs"], count["not yet"], count["never"], input)
	slices.SortStableFunc(all, func(a, b *endpoint) int {
		return cmp.Or(strings.Compare(a.path, b.path), strings.Compare(a.method, b.method))
	})
	for _, e := range all {
		fmt.Fprintf(&b, "| %s `%s` | %s | %s |\n", e.method, e.path, e.verdict, e.remark)
	}
	front, err := os.ReadFile(readme)
	if err != nil {
		t.Fatal(err)
	}
	counted := figure.ReplaceAllString(string(front), fmt.Sprintf("of %d documented endpoints %d are served", len(all), count["same"]+count["differs"]))
	if *rewrite {
		if err := errors.Join(os.WriteFile(compatibility, []byte(b.String()), 0o600), os.WriteFile(readme, []byte(counted), 0o600)); err != nil {
			t.Fatal(err)
		}
		return
	}
	if counted != string(front) {
		t.Errorf("%s has another count of endpoints; run this test with -rewrite", readme)
	}
	if text, err := os.ReadFile(compatibility); err != nil || string(text) != b.String() {
		t.Errorf("%s is not what testdata/endpoints.tsv says; run this test with -rewrite (%v)", compatibility, err)
	}
}
