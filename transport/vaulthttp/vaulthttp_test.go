package vaulthttp_test

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// user talks to the HTTP edges of a cluster as a script with a token does.
type user struct {
	t     *testing.T
	nodes []string
	http  *http.Client
	token string
	turn  int
}

func newUser(t *testing.T, c *devcluster.Cluster, token string) *user {
	t.Helper()
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(c.Config.CA)
	u := &user{t: t, token: token, http: &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}}
	t.Cleanup(u.http.CloseIdleConnections)
	for _, a := range c.Config.Addresses {
		u.nodes = append(u.nodes, "https://"+strings.TrimSuffix(a, "8210")+"8200/v1/")
	}
	return u
}

// do sends a request to the next node and returns the status and the parsed body. Headers are given
// as "Name: value".
func (u *user) do(method, path, body string, headers ...string) (int, map[string]any) {
	u.t.Helper()
	u.turn++
	r, err := http.NewRequestWithContext(u.t.Context(), method, u.nodes[u.turn%len(u.nodes)]+path, strings.NewReader(body))
	if err != nil {
		u.t.Fatal(err)
	}
	r.Header.Set("X-Vault-Token", u.token)
	for _, h := range headers {
		name, value, _ := strings.Cut(h, ": ")
		r.Header.Set(name, value)
	}
	a, err := u.http.Do(r)
	if err != nil {
		u.t.Fatal(err)
	}
	defer func() { _ = a.Body.Close() }()
	text, err := io.ReadAll(a.Body)
	if err != nil {
		u.t.Fatal(err)
	}
	var parsed map[string]any
	if document := a.StatusCode == 200 && !strings.Contains(a.Header.Get("Content-Type"), "json"); len(text) > 0 && !document {
		if err := json.Unmarshal(text, &parsed); err != nil {
			u.t.Fatalf("%s %s answers %d and no JSON: %s", method, path, a.StatusCode, text)
		}
	}
	return a.StatusCode, parsed
}

// at finds a value in an answer by its path, such as "data.metadata.version".
func at(answer any, path string) string {
	for part := range strings.SplitSeq(path, ".") {
		if list, ok := answer.([]any); ok {
			if i, err := strconv.Atoi(part); err == nil && i < len(list) {
				answer = list[i]
				continue
			}
		}
		object, _ := answer.(map[string]any)
		answer = object[part]
	}
	return fmt.Sprint(answer)
}

func TestSecretsOverHTTP(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 3)
	u := newUser(t, c, c.RootToken)
	if status, a := u.do("POST", "secret/data/app/db", `{"data":{"password":"s3cret","ports":[1,2]},"options":{"cas":0}}`); status != 200 || at(a, "data.version") != "1" {
		t.Fatalf("a write answers %d %v", status, a)
	}
	if status, a := u.do("GET", "secret/data/app/db", ""); status != 200 || at(a, "data.data.password") != "s3cret" || at(a, "data.metadata.version") != "1" {
		t.Fatalf("a read answers %d %v", status, a)
	}
	if status, a := u.do("POST", "secret/data/app/db", `{"data":{},"options":{"cas":0}}`); status != 400 {
		t.Fatalf("a write against another version answers %d %v", status, a)
	}
	if status, a := u.do("GET", "secret/data/none", ""); status != 404 {
		t.Fatalf("what is not there answers %d %v", status, a)
	}
	if status, a := u.do("GET", "sys/health", "", "X-Vault-Token: "); status != 200 || at(a, "sealed") != "false" {
		t.Fatalf("health answers %d %v", status, a)
	}
	u.token = "cvs_nothing"
	if status, a := u.do("GET", "secret/data/app/db", ""); status != 403 || len(a["errors"].([]any)) != 1 {
		t.Fatalf("a stranger gets %d %v", status, a)
	}
}

// Whoever asks why a call has failed names its id, by which the audit log knows it.
func TestEveryAnswerHasAnID(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	seen := map[string]bool{}
	for _, path := range []string{"sys/health", "secret/data/none", "secret/data//", "sys/mounts", "nothing"} {
		r, err := http.NewRequestWithContext(t.Context(), "GET", u.nodes[0]+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("X-Vault-Token", u.token)
		a, err := u.http.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_ = a.Body.Close()
		if id := a.Header.Get("X-Request-Id"); len(id) < 16 || seen[id] {
			t.Errorf("the answer of %s has the id %q", path, id)
		} else {
			seen[id] = true
		}
	}
}

// A follower passes writes on to the leader, and its answers are as whole as the leader's.
func TestForwardedAnswersAreWhole(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 3)
	u := newUser(t, c, c.RootToken)
	for range c.Config.Addresses {
		if status, a := u.do("POST", "secret/data/app", `{"data":{}}`); status != 200 || at(a, "mount_type") != "kv" {
			t.Errorf("a write answers %d %v", status, a)
		}
	}
	u.do("DELETE", "secret/data/app", "")
	for range c.Config.Addresses {
		status, a := u.do("PATCH", "secret/data/app", `{"data":{}}`, "Content-Type: application/merge-patch+json")
		if status != 404 || at(a, "data.metadata.version") != "3" {
			t.Errorf("a patch of a deleted version answers %d %v", status, a)
		}
		if status, _ := u.do("DELETE", "secret/metadata/none", ""); status != 204 {
			t.Errorf("deleting what is not there answers %d", status)
		}
		if status, _ := u.do("DELETE", "nowhere/none", ""); status != 404 {
			t.Errorf("deleting where nothing can be answers %d", status)
		}
	}
}

// A path may begin with a namespace. Endpoints that are spelt differently here are found there,
// too, and every node answers the same.
func TestNamespacesInPaths(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 3)
	u := newUser(t, c, c.RootToken)
	if status, a := u.do("POST", "sys/namespaces/team", ""); status != 200 {
		t.Fatal(status, a)
	}
	if status, a := u.do("POST", "team/sys/policy/App", `{"rules": "path \"a\" {}"}`); status != 204 {
		t.Fatal(status, a)
	}
	for _, x := range []struct {
		method, path, body string
		status             int
		field              string
	}{
		{"GET", "team/sys/policy/app", "", 200, "rules"},
		{"GET", "team/sys/policy/", "", 200, "policies"},
		{"GET", "team/sys/mounts", "", 200, "sys/"},
		{"POST", "team/auth/token/lookup-self", "", 200, "data"},
		{"POST", "team/auth/token/revoke", `{"token": "cvs_none"}`, 204, ""},
		{"POST", "team/auth/token/renew", `{"token": "cvs_none"}`, 400, "errors"},
	} {
		for range u.nodes {
			if status, a := u.do(x.method, x.path, x.body); status != x.status || x.field != "" && a[x.field] == nil {
				t.Errorf("%s %s answers %d %v", x.method, x.path, status, a)
			}
		}
	}
}

// What is not there is no failure to Vault's clients, but a namespace that is not there is: nothing
// was revoked or deleted in it.
func TestMissingNamespaces(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 3)
	u := newUser(t, c, c.RootToken)
	for _, path := range []string{"auth/token/revoke", "auth/token/lookup", "identity/lookup/entity", "secret/data/app", "sys/policies/acl/app"} {
		for range u.nodes {
			method := "POST"
			if !strings.Contains(path, "/token/") && !strings.Contains(path, "/lookup/") {
				method = "DELETE"
			}
			if status, a := u.do(method, path, `{"token": "`+c.RootToken+`", "name": "a"}`, "X-Vault-Namespace: none"); status != 404 || at(a, "errors.0") == "<nil>" {
				t.Errorf("%s %s answers %d %v", method, path, status, a)
			}
		}
	}
}

// Who asks for a wrapped answer never gets it open, however long it is to last and whichever node
// they ask. Times went to the leader in whole seconds, and 0 means not to wrap.
func TestWrappedForOddTimes(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 3)
	u := newUser(t, c, c.RootToken)
	u.do("POST", "secret/data/app", `{"data": {"a": "b"}}`)
	for range u.nodes {
		if status, a := u.do("GET", "secret/data/app", "", "X-Vault-Wrap-TTL: 500ms"); status != 200 || at(a, "wrap_info.ttl") != "1" || a["data"] != nil {
			t.Errorf("it answers %d %v", status, a)
		}
		for _, ttl := range []string{"9223372036854775807", "9223372036.5s", "-1", "-0.5s", "soon"} {
			if status, a := u.do("GET", "secret/data/app", "", "X-Vault-Wrap-TTL: "+ttl); status != 400 {
				t.Errorf("wrapped for %s it answers %d %v", ttl, status, a)
			}
		}
	}
}

// What is kept as it came must be one object with fields, or a writer could add to the answer that
// a reader gets.
func TestDataIsOneObject(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	if status, a := u.do("POST", "sys/mounts/one", `{"type": "kv"}`); status != 204 {
		t.Fatal(status, a)
	}
	for _, path := range []string{"one/a", "cubbyhole/a", "sys/wrapping/wrap"} {
		for _, body := range []string{`{"a": 1}, "auth": {"client_token": "b"}`, `{"a": 1`, "a", `[{"a": 1}]`, "{}"} {
			if path == "sys/wrapping/wrap" && body == "{}" {
				continue
			}
			if status, a := u.do("POST", path, body, "X-Vault-Wrap-TTL: 60"); status != 400 {
				t.Errorf("%s takes %s: %d %v", path, body, status, a)
			}
		}
	}
}
