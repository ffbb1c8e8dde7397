package vaulthttp_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

func TestCORS(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	expect := func(method, origin string, status int, allowed bool) http.Header {
		t.Helper()
		r, err := http.NewRequestWithContext(t.Context(), method, u.nodes[0]+"sys/mounts", nil)
		if err != nil {
			t.Fatal(err)
		}
		r.Header = http.Header{"Origin": {origin}, "Access-Control-Request-Method": {"PUT"}, "X-Vault-Token": {u.token}}
		a, err := u.http.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		_ = a.Body.Close()
		got := a.Header.Get("Access-Control-Allow-Origin")
		if a.StatusCode != status || (got != "") != allowed || allowed && got != origin || a.Header.Get("Access-Control-Allow-Credentials") != "" {
			t.Errorf("%s from %q answers %d %v", method, origin, a.StatusCode, a.Header)
		}
		return a.Header
	}
	const page, other = "https://tools.example.com", "https://tools.example.com.example.net"
	expect("GET", page, 200, false)
	expect("OPTIONS", page, 405, false)

	u.do("POST", "sys/config/cors", `{"allowed_origins": "https://Tools.example.com:443/", "allowed_headers": "X-Trace-Id"}`)
	expect("GET", page, 200, true)
	expect("GET", "", 200, false)
	expect("GET", other, 403, false)
	expect("OPTIONS", other, 403, false)
	if h := expect("OPTIONS", page, 200, true).Get("Access-Control-Allow-Headers"); !strings.Contains(h, "X-Vault-Token") || !strings.Contains(h, "X-Trace-Id") {
		t.Errorf("a page may send %s", h)
	}

	u.do("POST", "sys/config/cors", `{"allowed_origins": "*"}`)
	expect("GET", other, 200, true)

	u.do("DELETE", "sys/config/cors", "")
	expect("GET", page, 200, false)
}
