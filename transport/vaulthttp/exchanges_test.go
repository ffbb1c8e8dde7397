package vaulthttp_test

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

var rewrite = flag.Bool("rewrite", false, "write the answers that the server gives into testdata")

// An exchange is a request with its answer, written down as
//
//	# What it is for.
//	POST secret/data/app?x=y
//	X-Vault-Wrap-TTL: 60
//	{"data": {"user": "app"}}
//	= token auth.client_token
//	~ data.num_uses
//	----
//	200
//	{ "data": ... }
//
// The lines of headers, the body, what is kept of the answer for later requests, as {{token}}, and
// fields whose value varies are optional. Times, ids and tokens vary always. An address that is
// kept as "visited" is opened by a browser, which comes back with {{state}} and {{code}}. The
// fields around the data are left out where they are empty, and where they are those of the data
// once more. A request has the root token unless it says otherwise, and {{share1}} is the first key
// share. A file is played from the start on a new cluster.
type exchange struct {
	remarks      []string
	method, path string
	headers      []string
	body         string
	keep         [][2]string
	varies       []string
	want         string
	given, file  string
}

// TestExchanges plays every exchange in testdata, and validates it against the OpenAPI document.
// After a change on purpose, -rewrite writes the answers anew: read the difference with Vault's
// documentation at hand.
func TestExchanges(t *testing.T) {
	t.Parallel()
	files, err := filepath.Glob("testdata/exchanges/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatal("there are no exchanges", err)
	}
	api := newSpecification(t)
	t.Cleanup(func() { api.checkCoverage(t, len(files)) })
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) {
			t.Parallel()
			play(t, file, api)
			api.played.Add(1)
		})
	}
}

func play(t *testing.T, file string, api *specification) {
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	kept := outside(t, string(text), u)
	kept["root"] = c.RootToken
	for i, share := range c.Shares {
		kept[fmt.Sprintf("share%d", i+1)] = string(share)
	}
	eventually(t, u, 200)
	var out []string
	for block := range strings.SplitSeq(strings.TrimSpace(string(text)), "\n\n") {
		x := parse(t, file, block)
		if x.method == "" { // remarks alone
			out = append(out, block)
			continue
		}
		got := x.run(u, kept, api)
		if !*rewrite && got != x.want {
			t.Errorf("%s: %s %s\n%s", file, x.method, x.path, cmp.Diff(x.want, got))
		}
		out = append(out, x.given+"----\n"+got)
	}
	if *rewrite {
		if err := os.WriteFile(file, []byte(strings.Join(out, "\n\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

var request = regexp.MustCompile(`^(GET|POST|PUT|PATCH|DELETE|LIST|SCAN|HEAD) (\S+)$`)

func parse(t *testing.T, file, block string) *exchange {
	x := &exchange{file: file}
	given, want, _ := strings.Cut(block+"\n", "----\n")
	x.given, x.want = given, strings.TrimSuffix(want, "\n")
	for line := range strings.SplitSeq(strings.TrimSuffix(given, "\n"), "\n") {
		switch m := request.FindStringSubmatch(line); {
		case strings.HasPrefix(line, "#"):
			x.remarks = append(x.remarks, line)
		case m != nil:
			x.method, x.path = m[1], m[2]
		case x.method == "":
			t.Fatalf("%s: expected a request, not %q", file, line)
		case strings.HasPrefix(line, "= "):
			name, path, _ := strings.Cut(line[2:], " ")
			x.keep = append(x.keep, [2]string{name, path})
		case strings.HasPrefix(line, "~ "):
			x.varies = append(x.varies, strings.Fields(line[2:])...)
		case x.body == "" && regexp.MustCompile(`^[A-Z][A-Za-z-]+: `).MatchString(line):
			x.headers = append(x.headers, line)
		default:
			x.body += line + "\n"
		}
	}
	return x
}

func (x *exchange) run(u *user, kept map[string]string, api *specification) string {
	fill := func(s string) string {
		for name, value := range kept {
			s = strings.ReplaceAll(s, "{{"+name+"}}", value)
		}
		return s
	}
	var headers []string
	for _, h := range x.headers {
		headers = append(headers, fill(h))
	}
	status, answer := u.do(x.method, fill(x.path), fill(x.body), headers...)
	if err := api.check(u, kept["root"], sent{x.method, fill(x.path), fill(x.body), headers}, status, answer); err != nil {
		u.t.Errorf("%s: %s %s does not match its schema: %v", x.file, x.method, x.path, err)
	}
	for _, k := range x.keep {
		kept[k[0]] = strings.ReplaceAll(at(answer, k[1]), "\n", `\n`)
		if k[0] == "visited" {
			back := browse(u.t, kept["visited"])
			kept["state"], kept["code"] = back.Get("state"), back.Get("code")
		}
	}
	for _, path := range x.varies {
		vary(answer, path)
	}
	if answer == nil {
		return fmt.Sprint(status)
	}
	fold(answer)
	if answer["request_id"] != nil {
		maps.DeleteFunc(answer, func(_ string, v any) bool { return v == nil || v == "" || v == false || v == 0.0 })
	}
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	e.SetIndent("", "  ")
	if err := e.Encode(answer); err != nil {
		u.t.Fatal(err)
	}
	return fmt.Sprint(status) + "\n" + strings.TrimSpace(mask(b.String()))
}

// fold leaves out the fields of data that stand beside it once more, as those of the oldest
// endpoints do.
func fold(answer map[string]any) {
	data, _ := answer["data"].(map[string]any)
	for name, value := range data {
		if !cmp.Equal(answer[name], value) {
			return
		}
	}
	for name := range data {
		delete(answer, name)
		answer["..."] = "the fields of data, once more"
	}
}

func vary(answer any, path string) {
	object, _ := answer.(map[string]any)
	name, rest, more := strings.Cut(path, ".")
	if _, ok := object[name]; !ok {
		return
	}
	if more {
		vary(object[name], rest)
		return
	}
	object[name] = "<varies>"
}

var masks = []struct {
	pattern *regexp.Regexp
	with    string
}{
	{regexp.MustCompile(`"\d{4}-\d\d-\d\dT[0-9:.]+(Z|[+-]\d\d:\d\d)"`), `"<time>"`},
	{regexp.MustCompile(`-----BEGIN ((?:EC PRIVATE KEY|CERTIFICATE|X509 CRL)[A-Z ]*)-----[^-]*-----END [A-Z0-9 ]+-----`), `<$1>`},
	{regexp.MustCompile(`\b[0-9a-f]{2}(:[0-9a-f]{2}){19}\b`), `<hex>`},
	{regexp.MustCompile(`\b[12]\d{9}\b`), `"<seconds>"`},
	{regexp.MustCompile(`cv[a-z]_[A-Za-z0-9_-]{20,}`), `<token>`},
	{regexp.MustCompile(`\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b`), `<uuid>`},
	{regexp.MustCompile(`\b[0-9a-f]{24,}\b`), `<id>`},
	{regexp.MustCompile(`_[0-9a-f]{8,}"`), `_<id>"`},
	{regexp.MustCompile(`\b127\.\d+\.\d+\.1\b`), `<node>`},
}

func mask(text string) string {
	for _, m := range masks {
		text = m.pattern.ReplaceAllString(text, m.with)
	}
	return text
}
