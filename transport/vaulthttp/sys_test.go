package vaulthttp_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// eventually waits until each node answers its health with a status.
func eventually(t *testing.T, u *user, want int) {
	t.Helper()
	testwait.Eventually(t, func() error {
		for range u.nodes {
			if status, a := u.do("GET", "sys/health", "", "X-Vault-Token: "); status != want {
				return &unexpected{status, a}
			}
		}
		return nil
	})
}

type unexpected struct {
	status int
	answer map[string]any
}

func (e *unexpected) Error() string {
	text, _ := json.Marshal(e.answer)
	return http.StatusText(e.status) + " " + string(text)
}

// A load balancer and a holder of a share know nothing but HTTP. Each share is given to another
// node.
func TestUnsealOverHTTP(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 3)
	u := newUser(t, c, c.RootToken)
	eventually(t, u, 200)
	if status, a := u.do("PUT", "sys/seal", ""); status != 204 {
		t.Fatalf("sealing answers %d %v", status, a)
	}
	eventually(t, u, 503)
	u.token = ""
	if status, a := u.do("GET", "sys/seal-status", ""); status != 200 || at(a, "sealed") != "true" || at(a, "t") != "3" {
		t.Errorf("the status of a sealed node is %d %v", status, a)
	}
	if status, a := u.do("GET", "secret/data/app", "", "X-Vault-Token: "+c.RootToken); status != 503 || at(a, "errors") == "<nil>" {
		t.Errorf("a sealed node answers %d %v", status, a)
	}
	if status, a := u.do("PUT", "sys/unseal", `{"key": "wrong"}`); status != 400 {
		t.Errorf("a wrong share answers %d %v", status, a)
	}
	if status, a := u.do("PUT", "sys/unseal", `{"reset": true}`); status != 403 {
		t.Errorf("a stranger who makes the cluster forget its shares hears %d %v", status, a)
	}
	var nonces []string
	for i, share := range c.Shares[:3] {
		key, _ := json.Marshal(map[string]string{"key": string(share)})
		status, a := u.do("PUT", "sys/unseal", string(key))
		if want := []string{"1", "2", "0"}[i]; status != 200 || at(a, "progress") != want || at(a, "sealed") != map[bool]string{true: "false", false: "true"}[i == 2] {
			t.Fatalf("share %d answers %d %v", i+1, status, a)
		}
		nonces = append(nonces, at(a, "nonce"))
	}
	if len(nonces[0]) != 36 || nonces[1] != nonces[0] || nonces[2] != "" {
		t.Errorf("the nonces of one unseal are %q", nonces)
	}
	eventually(t, u, 200)
}

// Every node tells the same leader, and one of them that it is it.
func TestLeaderOverHTTP(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 3)
	u := newUser(t, c, c.RootToken)
	testwait.Eventually(t, func() error {
		self, leaders := 0, map[string]bool{}
		for range u.nodes {
			status, a := u.do("GET", "sys/leader", "")
			if status != 200 || at(a, "leader_address") == "" {
				return &unexpected{status, a}
			}
			leaders[at(a, "leader_address")] = true
			if a["is_self"] == true {
				self++
			}
		}
		if self != 1 || len(leaders) != 1 {
			return &unexpected{self, map[string]any{"leaders": leaders}}
		}
		return nil
	})
	// Every node knows how the members are, by asking the leader.
	for range u.nodes {
		testwait.Eventually(t, func() error {
			status, a := u.do("GET", "sys/storage/raft/autopilot/state", "")
			if status != 200 || at(a, "data.healthy") != "true" || at(a, "data.failure_tolerance") != "1" {
				return &unexpected{status, a}
			}
			return nil
		})
	}
	if status, a := u.do("PUT", "sys/step-down", ""); status/100 != 2 {
		t.Errorf("stepping down answers %d %v", status, a)
	}
}

// Metrics and the description of the API are no JSON of ours. Neither tells a token without rights
// anything.
func TestDocumentsOverHTTP(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	get := func(path, token string) (int, string) {
		r, err := http.NewRequestWithContext(t.Context(), "GET", u.nodes[0]+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header.Set("X-Vault-Token", token)
		a, err := u.http.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer a.Body.Close()
		b, err := io.ReadAll(a.Body)
		if err != nil {
			t.Fatal(err)
		}
		return a.StatusCode, string(b)
	}
	if status, text := get("sys/metrics?format=prometheus", c.RootToken); status != 200 || !strings.Contains(text, "\nconclave_sealed 0\n") {
		t.Errorf("metrics are %d %.200s", status, text)
	}
	_, a := u.do("POST", "auth/token/create", `{"policies": ["default"]}`)
	poor := at(a, "auth.client_token")
	if status, text := get("sys/metrics?format=prometheus", poor); status != 403 || strings.Contains(text, "conclave_") {
		t.Errorf("who has no rights reads %d %.200s", status, text)
	}
	for _, path := range []string{"hidden", "shown"} {
		if status, a := u.do("POST", "sys/auth/"+path, `{"type": "approle", "config": {"listing_visibility": "`+map[string]string{"hidden": "hidden", "shown": "unauth"}[path]+`"}}`); status != 204 {
			t.Fatal(status, a)
		}
	}
	_, all := get("sys/internal/specs/openapi", c.RootToken)
	_, few := get("sys/internal/specs/openapi", poor)
	_, none := get("sys/internal/specs/openapi", "")
	for text, want := range map[string][3]bool{
		`"/secret/data/{path}"`: {true, false, false}, `"/auth/token/lookup-self"`: {true, true, false}, `"/sys/wrapping/unwrap"`: {true, true, true},
		`"/auth/shown/login"`: {true, true, true}, `"/auth/hidden/login"`: {true, false, false},
	} {
		if got := [3]bool{strings.Contains(all, text), strings.Contains(few, text), strings.Contains(none, text)}; got != want {
			t.Errorf("root, a poor token and a stranger find %s: %v", text, got)
		}
	}
}

// Load balancers may want to hear 204, which never has a body. Clients such as curl take a length
// for a breach of HTTP/2.
func TestHealthWithoutBody(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u := newUser(t, c, "")
	u.http.Transport.(*http.Transport).ForceAttemptHTTP2 = true
	eventually(t, u, 200)
	a, err := u.http.Get(u.nodes[0] + "sys/health?activecode=204")
	if err != nil {
		t.Fatal(err)
	}
	defer a.Body.Close()
	if a.ProtoMajor != 2 || a.StatusCode != http.StatusNoContent || a.Header.Get("Content-Length") != "" {
		t.Errorf("it answers %d with %v", a.StatusCode, a.Header)
	}
}

// Neither the status nor the text nor the headers tell others which namespaces there are.
func TestNamespacesAreHiddenOverHTTP(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	root := newUser(t, c, c.RootToken)
	if status, a := root.do("POST", "sys/namespaces/acme", "{}"); status != 200 {
		t.Fatalf("%d %v", status, a)
	}
	_, a := root.do("POST", "auth/token/create", `{"policies": ["default"]}`)
	for _, token := range []string{"", "cvs_x", at(a, "auth.client_token")} {
		for _, call := range []string{
			"GET secret/data/k", "LIST secret/metadata", "POST secret/data/k", "DELETE secret/data/k", "GET sys/mounts", "GET sys/internal/ui/mounts",
			"POST sys/namespaces-unseal/acme", "POST auth/token/revoke", "POST auth/token/lookup", "GET auth/token/lookup-self", "GET sys/internal/ui/mounts/secret", "POST auth/userpass/login/x",
		} {
			method, path, _ := strings.Cut(call, " ")
			ask := func(namespace string, inPath bool) string {
				url := root.nodes[0] + path
				if inPath {
					url = root.nodes[0] + namespace + "/" + path
				}
				r, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader(`{"data": {"a": 1}, "token": "x", "key": "x"}`))
				if err != nil {
					t.Fatal(err)
				}
				if r.Header.Set("X-Vault-Token", token); !inPath {
					r.Header.Set("X-Vault-Namespace", namespace)
				}
				answer, err := root.http.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				defer answer.Body.Close()
				body, err := io.ReadAll(answer.Body)
				if err != nil {
					t.Fatal(err)
				}
				answer.Header.Del("Date")
				answer.Header.Del("X-Request-Id")
				text := fmt.Sprint(answer.StatusCode, answer.Header, regexp.MustCompile(`"request_id":"[^"]*"`).ReplaceAllString(string(body), ""))
				return strings.ReplaceAll(text, namespace, "NAME")
			}
			for _, inPath := range []bool{false, true} {
				if is, not := ask("acme", inPath), ask("void", inPath); is != not {
					t.Errorf("%s by %.6q, the namespace in the path %t:\n%s\nand where there is none:\n%s", call, token, inPath, is, not)
				}
			}
		}
	}
}
