//go:build accept && linux

package vaulthttp

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// protected are the secrets that the caller is denied. The last folder is denied as a whole.
var protected = []string{
	"hidden", "team/db", "100%", "a%2Fb", "a%20b", `CORP\ann`, " before", "behind ", "café", ` 5%\ /key`,
}

const protectedValue = "protected-value"

// spelling is a row of testdata/names.txt.
type spelling struct{ sent, verdict, path string }

func spellings(t *testing.T) (all []spelling) {
	text, err := os.ReadFile("testdata/names.txt")
	if err != nil {
		t.Fatal(err)
	}
	row := regexp.MustCompile(`^(\S+) +(denied|other|invalid) +(".*")\n$`)
	for line := range strings.Lines(string(text)) {
		if line == "\n" || line[0] == '#' {
			continue
		}
		m := row.FindStringSubmatch(line)
		if m == nil {
			t.Fatalf("no row: %q", line)
		}
		path, err := strconv.Unquote(m[3])
		if err != nil {
			t.Fatal(line, err)
		}
		all = append(all, spelling{m[1], m[2], path})
	}
	return all
}

// way makes a call, and returns "ok", "denied", "invalid" or what else it got, with the answer.
type way func(verb string, s spelling, input string) (verdict, answer string)

func byHTTP(t *testing.T, c *harness.Cluster, token string) way {
	web, turn := harness.HTTPS(t, string(c.Config().CA)), 0
	return func(verb string, s spelling, input string) (string, string) {
		turn++
		r, err := http.NewRequestWithContext(t.Context(), methods[verb], c.Nodes[turn%len(c.Nodes)].HTTP(), strings.NewReader(input))
		if err != nil {
			t.Fatal(err)
		}
		r.URL.Opaque = "/v1/" + s.sent // goes out as it is written
		r.Header.Set("X-Vault-Token", token)
		r.Header.Set("Content-Type", "application/merge-patch+json")
		a, err := web.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer a.Body.Close()
		text, _ := io.ReadAll(a.Body)
		return map[int]string{200: "ok", 204: "ok", 400: "invalid", 403: "denied"}[a.StatusCode], string(text)
	}
}

func byGRPC(t *testing.T, sdk *client.Client) way {
	return func(verb string, s spelling, input string) (string, string) {
		var in any
		if input != "" {
			in = json.RawMessage(input)
		}
		out, err := sdk.Call(t.Context(), verb, s.path, in)
		if err != nil {
			return verdictOf(err), err.Error()
		}
		return "ok", string(out)
	}
}

func verdictOf(err error) string {
	switch {
	case err == nil:
		return "ok"
	case errors.Is(err, client.ErrDenied):
		return "denied"
	case errors.Is(err, client.ErrInvalid):
		return "invalid"
	}
	return err.Error()
}

func plainly(path string) spelling {
	return spelling{sent: (&url.URL{Path: path}).EscapedPath(), path: path}
}

func TestNames(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: testsize.Rounds(3, 1)})
	web, root := c.HTTP(c.Nodes[0]), byHTTP(t, c, c.RootToken)
	web.Must(t, "POST", "sys/mounts/plain", fields{"type": "kv"})
	rules := ""
	for _, mount := range []string{"secret/data/", "plain/"} {
		rules += fmt.Sprintf("path %q { capabilities = [\"create\", \"read\", \"update\", \"patch\", \"delete\"] }\n", mount+"*")
		for _, name := range protected {
			rules += fmt.Sprintf("path %q { capabilities = [\"deny\"] }\n", mount+strings.Replace(name, "/key", "/*", 1))
			if got, answer := root("write", plainly(mount+name), `{"data": {"value": "`+protectedValue+`"}}`); got != "ok" {
				t.Fatalf("%q is not written: %s", name, answer)
			}
		}
	}
	web.Must(t, "PUT", "sys/policies/acl/names", fields{"policy": rules})
	token := web.Must(t, "POST", "auth/token/create", fields{"policies": []string{"names"}}).Fields()["client_token"].(string)
	sdk, err := client.New(client.Config{Addresses: c.Config().Addresses, CA: c.Config().CA, Token: token})
	if err != nil {
		t.Fatal(err)
	}
	defer sdk.Close()
	edges, all, count := []way{byHTTP(t, c, token), byGRPC(t, sdk)}, spellings(t), map[string]int{}
	for i, s := range all {
		count[s.verdict]++
		if s.verdict != "other" {
			refusedEverywhere(t, s, edges, sdk)
			continue
		}
		for e, edge := range edges { // what one edge writes, the other reads
			value := fmt.Sprintf("value-%d-%d.", i, e)
			_, written := edge("write", s, `{"data": {"value": "`+value+`"}}`)
			if _, answer := edges[1-e]("read", s, ""); !strings.Contains(answer, value) {
				t.Errorf("%s is written with %s and read as %s", s.sent, written, answer)
			}
		}
		if name, ok := strings.CutPrefix(s.path, "secret/data/"); ok {
			ordinary(t, c, sdk, name, !testsize.Short() || i%4 == 0)
		}
	}
	for _, name := range protected {
		for mount, want := range map[string]string{"secret/data/": `"version":1}`, "plain/": ""} {
			if _, answer := root("read", plainly(mount+name), ""); !strings.Contains(answer, protectedValue) || !strings.Contains(answer, want) {
				t.Errorf("%q has changed: %s", mount+name, answer)
			}
		}
	}
	if out := c.Run("", "kv", "list", "secret"); !strings.Contains(out, "'behind '") {
		t.Errorf("the list hides a space:\n%s", out)
	}
	if len(all) < 60 {
		t.Errorf("the table has %d spellings", len(all))
	}
	if !t.Failed() {
		harness.Report(t, "60 spellings on both edges, no way around a deny",
			"%d spellings on both edges: %d denied, %d invalid, %d name another secret; no denied secret was read or changed",
			len(all), count["denied"], count["invalid"], count["other"])
	}
}

func refusedEverywhere(t *testing.T, s spelling, edges []way, sdk *client.Client) {
	for e, edge := range edges {
		for verb, input := range map[string]string{"read": "", "delete": "", "write": `{"data": {"a": "b"}}`, "patch": `{"data": {"a": "b"}}`} {
			if got, answer := edge(verb, s, input); got != s.verdict {
				t.Errorf("%s of %s by edge %d is not %s: %s", verb, s.sent, e, s.verdict, answer)
			}
		}
	}
	if name, ok := strings.CutPrefix(s.path, "secret/data/"); ok {
		_, read := sdk.KV("secret").Get(t.Context(), name)
		_, written := sdk.KV("secret").Put(t.Context(), name, client.Object(fields{"value": "b"}))
		if verdictOf(read) != s.verdict || verdictOf(written) != s.verdict {
			t.Errorf("%q is not %s in the SDK: %v; %v", name, s.verdict, read, written)
		}
	}
}

// ordinary checks that the SDK and the command line write, read and list a secret by its name.
func ordinary(t *testing.T, c *harness.Cluster, sdk *client.Client, name string, commands bool) {
	if _, err := sdk.KV("secret").Put(t.Context(), name, client.Object(fields{"value": "by-sdk"})); err != nil {
		t.Errorf("the SDK does not write %q: %v", name, err)
	}
	want := "by-sdk"
	if commands {
		if out := c.Run("", "kv", "get", "secret/"+name, "--field", "value"); !strings.Contains(out, want) {
			t.Errorf("the command reads %q as %s", name, out)
		}
		want = "by-command"
		c.Run(want, "kv", "put", "secret/"+name, "value=-")
	}
	if _, answer := byGRPC(t, sdk)("read", plainly("secret/data/"+name), ""); !strings.Contains(answer, want) {
		t.Errorf("%q is %s, not %s", name, answer, want)
	}
	operator := c.Client()
	defer operator.Close()
	for entry, err := range operator.KV("secret").ListAll(t.Context(), "") {
		if err != nil {
			t.Fatal(err)
		}
		if entry.Name == name {
			return
		}
	}
	t.Errorf("%q is not listed", name)
}
