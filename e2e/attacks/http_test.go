//go:build linux

package attacks

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/transport/vaulthttp"
)

// statuses are how refusals, by their reason in the contract, look over HTTP.
var statuses = map[string]int{
	"ok": 200, "invalid": 400, "already_exists": 400, "conflict": 400, "precondition": 400, "out_of_range": 400, "denied": 403, "unauthenticated": 403,
	"not_found": 404, "exhausted": 429, "unimplemented": 405, "sealed": 503, "unavailable": 503,
}

func (g *target) http(i int) string { return g.nodes[i].Listen.HTTP }

// knock opens a connection to an HTTP edge on which an attacker writes what they like.
func knock(t testing.TB, address string, who identity) *tls.Conn {
	t.Helper()
	config := &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"http/1.1"}}
	if who.certificate != nil {
		config.Certificates = []tls.Certificate{*who.certificate}
	}
	c, err := tls.Dial("tcp", address, config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	return c
}

// reply is an answer over HTTP.
type reply struct {
	status int
	text   string
}

// ask sends a request as it is written, with a path that no client would send, or headers that no
// library allows.
func (g *target) ask(t testing.TB, node int, who identity, method, path, body string, headers ...string) reply {
	t.Helper()
	c := knock(t, g.http(node), who)
	defer c.Close()
	if !slices.ContainsFunc(headers, func(h string) bool { return strings.HasPrefix(h, "Transfer-Encoding:") }) {
		headers = append(headers, "Content-Length: "+strconv.Itoa(len(body)))
	}
	if who.token != "" {
		headers = append(headers, "X-Vault-Token: "+who.token)
	}
	go func() { // the answer may come before all of it is sent
		_, _ = fmt.Fprintf(c, "%s %s HTTP/1.1\r\nHost: x\r\nConnection: close\r\n%s\r\n\r\n%s", method, path, strings.Join(headers, "\r\n"), body)
	}()
	return read(t, c, method+" "+path)
}

func read(t testing.TB, c io.Reader, what string) reply {
	t.Helper()
	r, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return reply{text: err.Error()}
	}
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	if err != nil {
		t.Errorf("the answer to %.100s breaks off: %v", what, err)
	}
	return reply{r.StatusCode, string(text)}
}

// refused makes sure that an answer is an error as Vault's clients read it, with one of some
// statuses, and that it repeats nothing.
func (r reply) refused(t testing.TB, what string, want ...int) {
	t.Helper()
	var a struct{ Errors []string }
	switch {
	case !slices.Contains(want, r.status):
		t.Errorf("%s is answered with %d %.300s; want %v", what, r.status, r.text, want)
	case json.Unmarshal([]byte(r.text), &a) != nil || a.Errors == nil:
		t.Errorf("%s is answered with %d and no error of Vault's: %.300q", what, r.status, r.text)
	case strings.Contains(r.text, canary) || len(r.text) > 1000:
		t.Errorf("%s: the error repeats the value: %.300s", what, r.text)
	}
}

// root asks as the operator with the token for emergencies, and wants it done.
func (g *target) root(t testing.TB, method, path, body string) map[string]any {
	t.Helper()
	r := g.ask(t, 0, identity{token: g.RootToken}, method, "/v1/"+path, body)
	out := map[string]any{}
	if r.status/100 != 2 || r.text != "" && json.Unmarshal([]byte(r.text), &out) != nil {
		t.Fatalf("%s %s is answered with %d %.300s", method, path, r.status, r.text)
	}
	return out
}

// holder returns somebody with a token for what a policy says.
func (g *target) holder(t testing.TB, policy string) identity {
	t.Helper()
	name := fmt.Sprintf("p%d", names.Add(1))
	g.root(t, "PUT", "sys/policies/acl/"+name, string(must(json.Marshal(map[string]string{"policy": policy}))))
	out := g.root(t, "POST", "auth/token/create", `{"policies":["`+name+`"],"ttl":"1h"}`)
	return identity{token: out["auth"].(map[string]any)["client_token"].(string)}
}

// everythingBut is a policy for everything in a mount but one secret and one folder.
const everythingBut = `path "secret/*" { capabilities = ["create", "read", "update", "patch", "delete", "list"] }
path "secret/data/hidden" { capabilities = ["deny"] }
path "secret/data/hiddén" { capabilities = ["deny"] }
path "secret/metadata/hidden" { capabilities = ["deny"] }
path "secret/metadata/vault/*" { capabilities = ["deny"] }
path "secret/metadata/vault" { capabilities = ["deny"] }`

// A secret has one name. Every other way to write it is refused or names something else, and both
// edges say the same.
func TestSpellingsOverHTTP(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	for _, path := range []string{"hidden", "hiddén", "vault/a"} {
		w.root(t, "PUT", "secret/data/"+(&url.URL{Path: path}).EscapedPath(), `{"data":{"password":"`+canary+`"}}`)
	}
	who := w.holder(t, everythingBut)
	native := conclavev1.NewGenericClient(connect(t, w.api(0), who))
	for _, x := range []struct {
		path string
		want int
	}{
		{"secret/data/hidden", 403},
		{"secret/data/%68idden", 403},
		{"secret/data/hidd%c3%a9n", 403},
		{"secret/data/hidde%CC%81n", 404}, // the accent by itself is another name
		{"secret/data/HIDDEN", 404},
		{"secret/data/%ef%bd%88idden", 404}, // in full width
		{"secret/data/..;/hidden", 404},
		{"SECRET/data/hidden", 403},
		{"secret/data/a/../hidden", 400},
		{"secret/data/./hidden", 400},
		{"secret/data/%2e%2e/data/hidden", 400},
		{"secret/data/%252e%252e/data/hidden", 404}, // decoded once,
		{"secret/data/hidden%2500", 404},
		{"secret//data/hidden", 400},
		{"/secret/data/hidden", 400},
		{"secret/data/hidden/", 400},
		{"secret/data/hidden//", 400},
		{"secret/data/hidden%20", 404},
		{"secret/data/%20hidden", 404},
		{"secret/data/hidden%00", 400},
		{"secret/data/hidden%e2%80%8b", 400},
		{`secret/data\hidden`, 404},
		{"secret%2fdata%2fhidden", 403},
		{"secret/data%2Fhidden", 403},
		{"secret/data/x%2f..%2fhidden", 400},
		{"secret/data%5chidden", 404},
		{"secret/data/hidde%c1%ae", 400}, // overlong
		{"secret/data%c0%afhidden", 400},
		{"secret/data/" + strings.Repeat("x/", 4000) + "x", 400},
	} {
		for _, method := range []string{"GET", "DELETE", "PUT", "PATCH"} {
			want := []int{x.want}
			if x.want == 404 && method != "GET" {
				want = []int{200, 204, 404} // of something else
			}
			r := w.ask(t, 0, who, method, "/v1/"+x.path, `{"data":{"other":1}}`, "Content-Type: application/merge-patch+json")
			if !slices.Contains(want, r.status) || strings.Contains(r.text, canary) {
				t.Errorf("%s %.100s is answered with %d %.300s; want %v", method, x.path, r.status, r.text, want)
			}
		}
		plain, err := url.PathUnescape(x.path)
		if lower := strings.ToLower(x.path); err != nil || strings.Contains(lower, "%c1") || strings.Contains(lower, "%c0") {
			continue // over gRPC there is no way to write it
		}
		_, err = native.Call(soon(t), &conclavev1.CallRequest{Verb: "read", Path: plain})
		if got, problem := verdict(nil, err); problem != nil || statuses[got] != x.want && x.want != 404 {
			t.Errorf("over gRPC %.100s is %s, %v; over HTTP it is %d", x.path, got, problem, x.want)
		}
	}
	for _, path := range []string{"secret/metadata/vault", "secret/metadata/vault/", "secret/metadata/vault/?list=true"} {
		for _, method := range []string{"LIST", "SCAN", "GET"} {
			if method == "GET" && !strings.Contains(path, "?") {
				continue
			}
			w.ask(t, 0, who, method, "/v1/"+path, "").refused(t, method+" "+path, 403)
		}
	}
	w.ask(t, 0, who, "LIST", "/v1/secret/metadata/vault//", "").refused(t, "a list with two slashes", 400)
	for _, path := range []string{"hidden", "hiddén", "vault/a"} {
		data := w.root(t, "GET", "secret/data/"+(&url.URL{Path: path}).EscapedPath(), "")["data"].(map[string]any)
		if fmt.Sprint(data["data"]) != "map[password:"+canary+"]" || data["metadata"].(map[string]any)["version"] != 1.0 {
			t.Errorf("%s has changed: %v", path, data)
		}
	}
}

// What a name says never becomes a rule: not that of a policy, nor that of somebody in a policy,
// nor that of a mount that comes later. By root, Vault's clients mean the uppermost namespace, so
// no other has that name.
func TestNamesOverHTTP(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	rules := `{"policy":"path \"*\" { capabilities = [\"read\"] }"}`
	admin := identity{token: w.RootToken}
	for _, name := range []string{"../root", "a/../../root", "RooT", "root", "%20root", "ro%5cu006ft", "root%00", "r%6Fot", "%e2%80%8broot"} {
		for _, folder := range []string{"sys/policies/acl/", "sys/policy/"} {
			w.ask(t, 0, admin, "PUT", "/v1/"+folder+name, rules).refused(t, "a policy named "+name, 400, 403, 404)
		}
		made := w.ask(t, 0, w.holder(t, `path "auth/token/create" { capabilities = ["update"] }`), "POST", "/v1/auth/token/create", `{"policies":["`+strings.ReplaceAll(name, "%", `\u00`)+`"]}`)
		made.refused(t, "a token with the policy "+name, 400, 403)
	}

	w.root(t, "POST", "sys/auth/people", `{"type":"userpass"}`)
	w.root(t, "PUT", "sys/policies/acl/team", `{"policy":"path \"secret/data/{{identity.entity.metadata.team}}/x\" { capabilities = [\"read\"] }"}`)
	w.root(t, "POST", "auth/people/users/ann", `{"password":"correct horse battery","token_policies":"team"}`)
	w.root(t, "POST", "secret/data/red/x", `{"data":{"a":1}}`)
	login := w.ask(t, 0, identity{}, "POST", "/v1/auth/people/login/ann", `{"password":"correct horse battery"}`)
	var in struct {
		Auth struct {
			Token  string `json:"client_token"`
			Entity string `json:"entity_id"`
		}
	}
	if err := json.Unmarshal([]byte(login.text), &in); err != nil || in.Auth.Entity == "" {
		t.Fatalf("a login is answered with %d %s", login.status, login.text)
	}
	for team, want := range map[string]int{"red": 200, "*": 403, "+": 403, "re*": 403, "red/x,secret/data/red": 403, "": 403} {
		w.ask(t, 0, admin, "POST", "/v1/identity/entity/id/"+in.Auth.Entity, string(must(json.Marshal(map[string]any{"metadata": map[string]string{"team": team}}))))
		if r := w.ask(t, 0, identity{token: in.Auth.Token}, "GET", "/v1/secret/data/red/x", ""); r.status != want {
			t.Errorf("somebody of the team %q gets %d %s", team, r.status, r.text)
		}
	}

	for _, path := range []string{"sys/mounts/secret/apps", "sys/mounts/secret", "sys/namespaces/secret", "sys/auth/../mounts/x", "sys/mounts/sys", "sys/namespaces/root"} {
		w.ask(t, 0, admin, "POST", "/v1/"+path, `{"type":"kv"}`).refused(t, path, 400, 403, 404)
	}
}

// The caller, the method and the namespace are named in one place each. What names them elsewhere
// is refused or counts for nothing.
func TestHeadersOverHTTP(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	w.root(t, "POST", "sys/namespaces/team", "")
	w.root(t, "POST", "secret/data/a", `{"data":{"a":"`+canary+`"}}`)
	root, small := w.RootToken, w.holder(t, `path "secret/data/b" { capabilities = ["read"] }`).token
	token := "X-Vault-Token: " + root
	var many []string
	for i := range 10_000 {
		many = append(many, fmt.Sprintf("X-%d: x", i))
	}
	for _, x := range []struct {
		name, path string
		headers    []string
		want       int
	}{
		{"two tokens", "", []string{token, "X-Vault-Token: " + small}, 400},
		{"one token twice", "", []string{token, token}, 400},
		{"two tokens in one", "", []string{token + ", " + root}, 403},
		{"a bearer beside a token", "", []string{"X-Vault-Token: " + small, "Authorization: Bearer " + root}, 403},
		{"a bearer beside a wrong token", "", []string{"X-Vault-Token: cvs_none", "Authorization: Bearer " + root}, 403},
		{"two authorizations", "", []string{"Authorization: Bearer " + root, "Authorization: Bearer " + root}, 400},
		{"another scheme", "", []string{"Authorization: Basic " + root}, 403},
		{"a bare token", "", []string{"Authorization: " + root}, 403},
		{"a token in the query", "?token=" + root + "&X-Vault-Token=" + root, nil, 403},
		{"a token in a cookie", "", []string{"Cookie: token=" + root + "; X-Vault-Token=" + root}, 403},
		{"a token with an underscore", "", []string{"X_Vault_Token: " + root}, 403},
		{"a caller whom a proxy names", "", []string{"X-Forwarded-User: root", "X-Remote-User: root", "X-Forwarded-Client-Cert: Subject=root", "X-Vault-Token: " + small}, 403},
		{"another path", "", []string{"X-Original-URL: /v1/secret/data/a", "X-Rewrite-URL: /v1/secret/data/a", "X-Vault-Token: " + small}, 403},
		{"two namespaces", "", []string{token, "X-Vault-Namespace: team", "X-Vault-Namespace: "}, 400},
		{"a namespace with dots", "", []string{token, "X-Vault-Namespace: team/.."}, 400},
		{"a namespace that is not there", "", []string{token, "X-Vault-Namespace: none"}, 404},
		{"a namespace below itself", "team/", []string{token, "X-Vault-Namespace: team"}, 404},
		{"root as a part of a path", "root/", []string{token}, 404},
		{"root as a part of a namespace", "", []string{token, "X-Vault-Namespace: team/root"}, 404},
		{"a header of 1 MiB", "", []string{token, "X: " + strings.Repeat(canary, 90_000)}, 431},
		{"10,000 headers", "", append([]string{token}, many...), 431},
		{"headers that are no text", "", []string{token, "X: \x00\x01"}, 400},
		{"a length and chunks", "", []string{token, "Transfer-Encoding: chunked", "Transfer-Encoding: gzip"}, 501},
	} {
		path := "/v1/" + x.path + "secret/data/a"
		if strings.HasPrefix(x.path, "?") {
			path = "/v1/secret/data/a" + x.path
		}
		if w.changedBy(t, nil, func() {
			r := w.ask(t, 0, identity{}, "GET", path, "", x.headers...)
			if r.status != x.want || strings.Contains(r.text, canary) || strings.Contains(r.text, root) {
				t.Errorf("%s: answered with %d %.300s; want %d", x.name, r.status, r.text, x.want)
			}
		}) {
			t.Errorf("%s: the state has changed", x.name)
		}
	}
	for _, name := range []string{"X-HTTP-Method-Override", "X-HTTP-Method", "X-Method-Override"} {
		if r := w.ask(t, 0, identity{token: root}, "GET", "/v1/secret/data/a?_method=DELETE", "", name+": DELETE"); r.status != 200 || !strings.Contains(r.text, canary) {
			t.Errorf("a read with %s: %d %s", name, r.status, r.text)
		}
	}
}

// What helps in development, and what Vault keeps for its own people, is open to no token; and who
// has tried is on record.
func TestNothingToLookAroundOverHTTP(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	who := w.holder(t, `path "secret/*" { capabilities = ["read", "list"] }`)
	for _, path := range []string{
		"sys/raw/core/keyring", "sys/raw", "sys/pprof", "sys/pprof/heap", "sys/pprof/goroutine?debug=2", "sys/internal/counters/tokens", "sys/internal/inspect/router/root",
		"sys/internal/ui/resultant-acl/x", "sys/monitor", "sys/metrics", "sys/host-info", "sys/config/state/sanitized", "sys/storage/raft/snapshot", "sys/storage/raft/configuration",
		"sys/generate-root/attempt", "sys/rekey/init", "sys/key-status", "sys/audit", "sys/in-flight-req",
	} {
		w.ask(t, 0, who, "GET", "/v1/"+path, "").refused(t, path, 403, 404, 405)
		plain, _, _ := strings.Cut(path, "?")
		if plain == "sys/storage/raft/snapshot" {
			plain = snapshot.SavePath // which is what it is judged by
		}
		if !slices.ContainsFunc(w.records(t), func(e entry) bool { return e.Path == plain && strings.HasPrefix(e.Edge, "http") }) {
			t.Errorf("%s is not on record", path)
		}
	}
	for _, path := range []string{
		"/debug/pprof/", "/debug/vars", "/metrics", "/conclave.v1.KV/Get", "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo", "/", "/v1", "/V1/secret/data/a", "//v1/secret/data/a",
		"/v1/../v1/secret/data/a", "/ui/", "/v2/secret/data/a",
	} {
		for _, method := range []string{"GET", "POST"} {
			w.ask(t, 0, identity{token: w.RootToken}, method, path, "").refused(t, method+" "+path, 400, 404)
		}
	}
	for _, method := range []string{"TRACE", "CONNECT", "OPTIONS", "PROPFIND", "get"} {
		w.ask(t, 0, identity{token: w.RootToken}, method, "/v1/secret/data/a", "").refused(t, method, 405)
	}
}

// A body costs little until it is known who sends it, and only JSON of a sane form gets further.
// The state stays as it was.
func TestBodiesOverHTTP(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	const MiB = 1 << 20
	zeros := func() string {
		var b bytes.Buffer
		z := gzip.NewWriter(&b)
		_, _ = z.Write(make([]byte, 100*MiB))
		_ = z.Close()
		return b.String()
	}()
	form, parts := "Content-Type: application/x-www-form-urlencoded", "Content-Type: multipart/form-data; boundary=x"
	around := func(value string) string { return `{"data":{"` + canary + `":` + value + `}}` }
	for _, x := range []struct {
		name, body string
		headers    []string
		want       int
	}{
		{"5 MiB and a byte", strings.Repeat(" ", 5*MiB+1), nil, 413},
		{"5 MiB and a byte, in chunks", chunks(strings.Repeat(" ", 5*MiB+1)), []string{"Transfer-Encoding: chunked"}, 413},
		{"compressed zeros", zeros, []string{"Content-Encoding: gzip"}, 400},
		{"a value that is too large", around(`"` + strings.Repeat("x", MiB) + `"`), nil, 400},
		{"depth", around(strings.Repeat(`{"a":`, 100_000) + "1" + strings.Repeat("}", 100_000)), nil, 400},
		{"depth of lists", around(strings.Repeat("[", 2*MiB) + strings.Repeat("]", 2*MiB)), nil, 400},
		{"many elements", around("[" + strings.Repeat("1,", 2*MiB) + "1]"), nil, 400},
		{"the same key again and again", `{"data":{` + strings.Repeat(`"a":1,`, 800_000) + `"a":1}}`, nil, 400},
		{"the same key twice", `{"data":{"a":1,"a":2}}`, nil, 400},
		{"a long number", around(strings.Repeat("9", 4*MiB)), nil, 400},
		{"a great number", `{"data":{"a":1},"options":{"cas":1e999999999}}`, nil, 400},
		{"no UTF-8", around("\"\xff\xc0\xaf\""), nil, 400},
		{"half of it", `{"data":{"` + canary + `":`, nil, 400},
		{"two of it", `{"data":{}}{"data":{}}`, nil, 400},
		{"a list", `["` + canary + `"]`, nil, 400},
		{"a form", "data=" + canary, []string{form}, 400},
		{"a long form", strings.Repeat("a&", 2*MiB), []string{form}, 400},
		{"a form of parts", "--x\r\nContent-Disposition: form-data; name=\"data\"\r\n\r\n{}\r\n--x--", []string{parts}, 400},
		{"no length", "", []string{"Transfer-Encoding: identity"}, 501},
	} {
		for _, who := range []identity{{}, {token: w.RootToken}} {
			want := x.want
			if who.token == "" && want == 400 && x.name != "a long form" {
				want = 403 // whoever it is, it is not looked at
			}
			if w.changedBy(t, nil, func() {
				r := w.ask(t, 0, who, "POST", "/v1/secret/data/"+w.name(), x.body, x.headers...)
				if want == 501 { // by the library
					if r.status != want {
						t.Errorf("%s: %d %s", x.name, r.status, r.text)
					}
				} else {
					r.refused(t, x.name, want)
				}
			}) {
				t.Errorf("%s: the state has changed", x.name)
			}
		}
	}
	// A length that is claimed is enough to refuse it, before any of it is sent.
	c := knock(t, w.http(0), identity{token: w.RootToken})
	_, _ = fmt.Fprintf(c, "POST /v1/secret/data/a HTTP/1.1\r\nHost: x\r\nX-Vault-Token: %s\r\nContent-Length: %d\r\n\r\n", w.RootToken, 1<<30)
	read(t, c, "a body of 1 GiB").refused(t, "a body of 1 GiB", 413)

	// What any client may send in another way has the same effect and the same rights.
	who := w.holder(t, `path "sys/policies/acl/good" { capabilities = ["update"] }`)
	policy := `path "a" { capabilities = ["read"] }`
	asJSON := string(must(json.Marshal(map[string]string{"policy": policy})))
	for body, headers := range map[string][]string{
		"policy=" + url.QueryEscape(policy): {form},
		asJSON:                              {form},
		chunks(asJSON):                      {"Transfer-Encoding: chunked"},
	} {
		if r := w.ask(t, 0, who, "POST", "/v1/sys/policies/acl/good", body, headers...); r.status/100 != 2 {
			t.Errorf("%s as %s is answered with %d %s", body, headers, r.status, r.text)
		}
		w.ask(t, 0, who, "POST", "/v1/sys/policies/acl/other", body, headers...).refused(t, "another policy by "+headers[0], 403)
	}
}

func chunks(text string) string { return fmt.Sprintf("%x\r\n%s\r\n0\r\n\r\n", len(text), text) }

// Bodies that stay unfinished give way to others, the oldest first, and those of other addresses
// are in no danger.
func TestUnfinishedBodiesOverHTTP(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	head := "POST /v1/secret/data/a HTTP/1.1\r\nHost: x\r\nX-Vault-Token: " + w.RootToken + "\r\nContent-Length: "
	honest := knock(t, w.http(0), identity{})
	_, _ = io.WriteString(honest, head+"16\r\n\r\n"+`{"data":`)
	flooders := make([]*tls.Conn, 80)
	for i := range flooders {
		from := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP("127.0.0.68")}}
		c, err := tls.DialWithDialer(from, "tcp", w.http(0), &tls.Config{InsecureSkipVerify: true})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		flooders[i] = c
		_, _ = io.WriteString(c, head+"2000000\r\n\r\n"+strings.Repeat(" ", 1<<20))
	}
	read(t, flooders[0], "an unfinished body").refused(t, "an unfinished body", 429)
	_, _ = io.WriteString(honest, `{"a":1}}`)
	if r := read(t, honest, "an honest body"); r.status != 200 {
		t.Errorf("an honest body is answered with %d %s", r.status, r.text)
	}
}

// What is too long is refused, and long lists have pages.
func TestLengthsOverHTTP(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	root := identity{token: w.RootToken}
	long := strings.Repeat("x", 1025)
	for _, path := range []string{"secret/data/" + long, "secret/metadata/" + long, "sys/policies/acl/" + long, "auth/userpass/users/" + long, long, "cubbyhole/" + long} {
		for _, method := range []string{"GET", "POST", "DELETE", "LIST"} {
			w.ask(t, 0, root, method, "/v1/"+path, `{"data":{}}`).refused(t, fmt.Sprintf("%s %.20s", method, path), 400)
		}
	}
	if r := w.ask(t, 0, root, "GET", "/v1/secret/data/"+strings.Repeat("x", 64<<10), ""); r.status != 431 {
		t.Errorf("a path of 64 KiB is answered with %d %.300s", r.status, r.text)
	}
	for i := range 5 {
		in := new(conclavev1.BatchWriteRequest)
		for j := range 250 {
			put := &conclavev1.PutRequest{Path: fmt.Sprintf("many/%d-%d", i, j), Value: object("{}")}
			in.Writes = append(in.Writes, &conclavev1.BatchWriteRequest_Write{Kind: &conclavev1.BatchWriteRequest_Write_Put{Put: put}})
		}
		w.must("KV.BatchWrite", in)
	}
	seen := map[any]bool{}
	for after := ""; ; {
		r := w.ask(t, 0, root, "LIST", "/v1/secret/metadata/many?limit=400&after="+after, "")
		var a struct{ Data struct{ Keys []string } }
		if json.Unmarshal([]byte(r.text), &a) != nil || len(a.Data.Keys) > 400 {
			t.Fatalf("a page is answered with %d %.300s", r.status, r.text)
		}
		if len(a.Data.Keys) == 0 {
			break
		}
		for _, k := range a.Data.Keys {
			seen[k], after = true, k
		}
	}
	if len(seen) != 1250 {
		t.Errorf("the pages hold %d names of 1250", len(seen))
	}
}

// A client that gives up in the middle of a write can ask for it again: it has happened as a whole
// or not at all, and never twice.
func TestWritesGivenUpOverHTTP(t *testing.T) {
	w := newWorld(t, start(t, 3), 0)
	token := "X-Vault-Token: " + w.RootToken
	for i := range 40 {
		path, body := w.name(), fmt.Sprintf(`{"data":{"a":%d,"b":%[1]d},"options":{"cas":0}}`, i)
		c := knock(t, w.http(i%3), identity{})
		_, _ = fmt.Fprintf(c, "POST /v1/secret/data/%s HTTP/1.1\r\nHost: x\r\n%s\r\nContent-Length: %d\r\n\r\n%s", path, token, len(body), body)
		<-time.After(time.Duration(rand.IntN(8000)) * time.Microsecond)
		_ = c.Close()
		testwait.Eventually(t, func() error {
			if r := w.ask(t, (i+1)%3, identity{token: w.RootToken}, "POST", "/v1/secret/data/"+path, body); r.status != 200 && r.status != 400 {
				return fmt.Errorf("repeated: %d %s", r.status, r.text)
			}
			return nil
		})
		data := w.root(t, "GET", "secret/data/"+path, "")["data"].(map[string]any)
		if fmt.Sprint(data["data"]) != fmt.Sprintf("map[a:%d b:%[1]d]", i) || data["metadata"].(map[string]any)["version"] != 1.0 {
			t.Errorf("after a write that was given up and repeated there is %v", data)
		}
	}
}

// Whoever calls and whatever they ask for, both edges say and record the same.
func TestBothEdgesSayTheSame(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	w.root(t, "POST", "secret/data/a", `{"data":{"a":1}}`)
	w.root(t, "POST", "secret/data/hidden", `{"data":{"a":1}}`)
	client, _ := w.issue(&conclavev1.IssueCertificateRequest{Name: "client", Role: conclavev1.Role_ROLE_CLIENT, Grants: []*conclavev1.Grant{
		{Path: "secret/data/a", Capabilities: []string{"read"}},
	}})
	revoked, serial := w.issue(&conclavev1.IssueCertificateRequest{Name: "gone", Role: conclavev1.Role_ROLE_OPERATOR})
	w.must("Sys.RevokeCertificate", &conclavev1.RevokeCertificateRequest{Serial: serial})
	passed := map[bool]int{}
	// Of refusals to strangers a hundred at once are on record by themselves, so these are fewer.
	for name, who := range map[string]identity{
		"nobody": {}, "an invented token": {token: "cvt_ABCDEFGHIJKLMNOPQRSTUVWXYZ"}, "the token for emergencies": {token: w.RootToken}, "an operator": w.asOperator(t),
		"a client": client, "a revoked operator": revoked, "a node": {certificate: w.member(t, 0).certificate}, "a token": w.holder(t, everythingBut),
	} {
		native := conclavev1.NewGenericClient(connect(t, w.api(0), who))
		for _, x := range []struct{ method, verb, path, body string }{
			{"GET", "read", "secret/data/a", ""},
			{"GET", "read", "secret/data/hidden", ""},
			{"LIST", "list", "secret/metadata", ""},
			{"POST", "write", "secret/data/b", `{"data":{"a":1}}`},
			{"DELETE", "delete", "secret/data/b", ""},
			{"POST", "write", "sys/policies/acl/made", `{"policy":"path \"a\" { capabilities = [\"read\"] }"}`},
			{"POST", "write", "sys/policies/acl/made", `{"policy":"` + canary + `"}`},
			{"GET", "read", "sys/mounts", ""},
			{"GET", "read", "auth/token/lookup-self", ""},
			{"POST", "write", "auth/token/create", `{"policies":["default"],"ttl":"1m"}`},
			{"GET", "read", "nothing/here", ""},
		} {
			r := w.ask(t, 0, who, x.method, "/v1/"+x.path, x.body)
			over := w.last(t)
			_, err := native.Call(soon(t), &conclavev1.CallRequest{Verb: x.verb, Path: x.path, Input: []byte(x.body)})
			got, problem := verdict(nil, err)
			if problem != nil || statuses[got] != r.status && (got != "ok" || r.status != 204) {
				t.Errorf("%s, %s %s: %d over HTTP, %s over gRPC, %v", name, x.verb, x.path, r.status, got, problem)
			}
			if by := w.last(t); by != over {
				t.Errorf("%s, %s %s: on record as %+v, and over gRPC as %+v", name, x.verb, x.path, over, by)
			}
			passed[got == "ok"]++
		}
	}
	if passed[true] < 20 || passed[false] < 20 {
		t.Errorf("%d calls have passed, %d were refused", passed[true], passed[false])
	}
}

// last is the newest record of an answer, without what differs from call to call.
func (g *target) last(t *testing.T) entry {
	t.Helper()
	all := g.records(t)
	e := all[len(all)-1]
	e.ID, e.Edge = "", ""
	return e
}

// What a token or somebody who guesses may do so many times is counted over both edges.
func TestBothEdgesCountTogether(t *testing.T) {
	w := newWorld(t, start(t, 3), 0)
	w.root(t, "PUT", "sys/policies/acl/a", `{"policy":"path \"secret/data/a\" { capabilities = [\"read\"] }"}`)
	w.root(t, "POST", "secret/data/a", `{"data":{"a":1}}`)
	out := w.root(t, "POST", "auth/token/create", `{"policies":["a"],"num_uses":4}`)
	who := identity{token: out["auth"].(map[string]any)["client_token"].(string)}
	for i := range 8 {
		want := i < 4
		got := false
		if i%2 == 0 {
			got = w.ask(t, i%3, who, "GET", "/v1/secret/data/a", "").status == 200
		} else {
			_, err := conclavev1.NewKVClient(connect(t, w.api(i%3), who)).Get(soon(t), &conclavev1.GetRequest{Path: "a"})
			got = err == nil
		}
		if got != want {
			t.Errorf("use %d of a token with 4: %v", i+1, got)
		}
	}

	w.root(t, "POST", "sys/auth/people", `{"type":"userpass"}`)
	w.root(t, "POST", "auth/people/users/ann", `{"password":"correct horse battery"}`)
	login := func(i int, password string) bool {
		body := `{"password":"` + password + `"}`
		if i%2 == 0 {
			return w.ask(t, i%3, identity{}, "POST", "/v1/auth/people/login/ann", body).status == 200
		}
		_, err := conclavev1.NewAuthClient(connect(t, w.api(i%3), identity{})).Login(soon(t), &conclavev1.LoginRequest{Path: "auth/people/login/ann", Input: []byte(body)})
		return err == nil
	}
	if !login(0, "correct horse battery") || !login(1, "correct horse battery") {
		t.Error("an honest login fails")
	}
	for i := range 6 {
		login(i, "guess")
	}
	if login(0, "correct horse battery") || login(1, "correct horse battery") {
		t.Error("guesses over two edges lock nobody out")
	}
}

// One budget counts for both edges and all nodes, whatever a client says of where it is.
func TestQuotaOfBothEdges(t *testing.T) {
	w := newWorld(t, start(t, 3), 0)
	w.root(t, "POST", "secret/data/a", `{"data":{"a":1}}`)
	const budget = 30
	w.root(t, "POST", "sys/quotas/rate-limit/secret", fmt.Sprintf(`{"path":"secret","rate":%d,"interval":"1h","group_by":"ip"}`, budget))
	conns := make([]*grpc.ClientConn, 3)
	for i := range conns {
		conns[i] = connect(t, w.api(i), identity{token: w.RootToken})
	}
	passed, refused := map[string]int{}, 0
	for i := range 3 * budget {
		<-time.After(20 * time.Millisecond) // for the nodes to hear of each other
		if i%2 == 0 {
			_, err := conclavev1.NewKVClient(conns[i%3]).Get(soon(t), &conclavev1.GetRequest{Path: "a"})
			if got, problem := verdict(nil, err); got == "ok" {
				passed["gRPC"]++
			} else if refused++; problem != nil || got != "exhausted" {
				t.Fatalf("over gRPC: %s, %v", got, err)
			}
			continue
		}
		from := fmt.Sprintf("10.0.0.%d", i)
		r := w.ask(t, i%3, identity{token: w.RootToken}, "GET", "/v1/secret/data/a", "",
			"X-Forwarded-For: "+from, "X-Real-IP: "+from, "Forwarded: for="+from, "True-Client-IP: "+from)
		if r.status == 200 {
			passed["HTTP"]++
			continue
		}
		refused++
		r.refused(t, "a request beyond the quota", 429)
	}
	t.Logf("%v have passed, %d were refused", passed, refused)
	if all := passed["gRPC"] + passed["HTTP"]; all < budget-1 || all > budget*3/2 || passed["gRPC"] == 0 || passed["HTTP"] == 0 {
		t.Errorf("%v requests have passed, and %d may", passed, budget)
	}
	for _, hello := range []string{"PROXY TCP4 10.0.0.1 10.0.0.2 1 2\r\n", "\r\n\r\n\x00\r\nQUIT\n\x21\x11\x00\x0c"} {
		c, err := net.Dial("tcp", w.http(0))
		if err != nil {
			t.Fatal(err)
		}
		_, _ = io.WriteString(c, hello)
		_ = c.SetDeadline(time.Now().Add(time.Minute))
		if b, err := io.ReadAll(io.LimitReader(c, 1000)); errors.Is(err, os.ErrDeadlineExceeded) || strings.Contains(string(b), "200 OK") {
			t.Errorf("%q is answered with %q, %v", hello, b, err)
		}
		_ = c.Close()
	}
	if r := w.ask(t, 0, identity{}, "GET", "/v1/sys/health", ""); r.status != 200 {
		t.Errorf("afterwards the port answers %d", r.status)
	}
}

// Thousands of connections that say nothing, or half of a request, are in nobody's way, and do not
// stay.
func TestSilentConnectionsOverHTTP(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP("127.0.0.67")}, Timeout: time.Minute}
	for i := range 3000 {
		c, err := from.Dial("tcp", w.http(0))
		if err != nil {
			t.Fatalf("connection %d: %v", i, err)
		}
		defer c.Close()
	}
	slow := make([]*tls.Conn, 50)
	for i := range slow {
		slow[i] = knock(t, w.http(0), identity{})
		_, _ = io.WriteString(slow[i], "GET /v1/sys/health HTTP/1.1\r\nHost: x\r\nX-Slow: ")
	}
	if r := w.ask(t, 0, identity{token: w.RootToken}, "LIST", "/v1/sys/policies/acl", ""); r.status != 200 {
		t.Errorf("a new client is answered with %d %s", r.status, r.text)
	}
	for _, c := range slow {
		if r := read(t, c, "half of a request"); r.status == 200 || strings.Contains(r.text, "timeout") {
			t.Errorf("half of a request: %d %s", r.status, r.text)
		}
	}
}

// A bug in a handler costs the one request that meets it.
func TestPanicOverHTTP(t *testing.T) {
	s := &vaulthttp.Server{Logger: slog.New(slog.DiscardHandler)} // without a core, every request meets one
	web := httptest.NewTLSServer(s)
	defer web.Close()
	for _, path := range []string{"/v1/secret/data/a", "/v1/sys/health", "/v1/sys/leader"} {
		r, err := web.Client().Get(web.URL + path)
		if err != nil {
			t.Fatal(err)
		}
		text, _ := io.ReadAll(r.Body)
		_ = r.Body.Close()
		reply{r.StatusCode, string(text)}.refused(t, path, 500)
	}
}

// FuzzHTTP sends any request to the edge. Whatever it is, the answer is one that Vault's clients
// know, and the node goes on.
func FuzzHTTP(f *testing.F) {
	g := start(f, 1)
	for _, path := range []string{"secret/data/a", "sys/mounts/x", "auth/token/create", "sys/policies/acl/x", "identity/entity", "sys/unseal", "sys/tools/random", "sys/wrapping/wrap", "a?list=true"} {
		for _, method := range []string{"GET", "LIST", "POST", "PATCH", "DELETE"} {
			f.Add(method, path, `{"data":{"a":1},"options":{"cas":0}}`, "")
			f.Add(method, path, `a=b&a=c`, "60")
		}
	}
	f.Fuzz(func(t *testing.T, method, path, body, wrap string) {
		r := &http.Request{Method: method, URL: &url.URL{Scheme: "https", Host: g.http(0), Path: "/v1/" + path}, Body: io.NopCloser(strings.NewReader(body)), Header: http.Header{
			"X-Vault-Token": {g.RootToken}, "X-Vault-Wrap-Ttl": {wrap}, "Content-Type": {"application/merge-patch+json"},
		}}
		if strings.HasPrefix(path, "sys/seal") || strings.HasPrefix(path, "sys/storage/raft") {
			return
		}
		a, err := browser.Do(r)
		if err != nil { // what the library does not send
			return
		}
		defer a.Body.Close()
		if text, _ := io.ReadAll(a.Body); a.StatusCode >= 500 && a.StatusCode != 503 {
			t.Errorf("%q %q with %q is answered with %d %s", method, path, body, a.StatusCode, text)
		}
	})
}

var browser = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
