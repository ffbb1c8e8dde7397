package vaultimport_test

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/client/vaultimport"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

func TestVerifyContactsIdentityProviders(t *testing.T) {
	t.Parallel()
	to, idp, account := clienttest.New(t), testidp.New(t), iamtest.Unstarted()
	var broken atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case broken.Load():
			w.WriteHeader(http.StatusForbidden)
		case !strings.HasSuffix(r.URL.Path, "/tokenreviews"):
			account.ServeHTTP(w, r)
		case r.Header.Get("Authorization") == "Bearer reviewer":
			_, _ = w.Write([]byte(`{"status": {"authenticated": false}}`))
		default:
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer server.Close()
	account.URL = server.URL
	type fields = map[string]any
	for _, m := range []struct {
		mount, kind, path string
		config            fields
	}{
		{"auth/jwt", "jwt", "auth/jwt/config", fields{"oidc_discovery_url": idp.URL}},
		{"auth/pods", "kubernetes", "auth/pods/config", fields{"kubernetes_host": server.URL, "disable_local_ca_jwt": true, "token_reviewer_jwt": "reviewer"}},
		{"auth/self", "kubernetes", "auth/self/config", fields{"kubernetes_host": server.URL, "disable_local_ca_jwt": true}},
		{"auth/aws", "aws", "auth/aws/config/client", fields{"sts_endpoint": server.URL, "iam_server_id_header_value": "test"}},
		{"mounts/aws", "aws", "aws/config/root", account.Config()},
	} {
		m.config["allow_loopback"] = true
		_, err := to.Call(t.Context(), "write", "sys/"+m.mount, fields{"type": m.kind})
		if err == nil {
			_, err = to.Call(t.Context(), "write", m.path, m.config)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	from := vault(t, map[string]string{
		"sys/mounts":      `{"aws/": {"type": "aws"}}`,
		"sys/auth":        `{"aws/": {"type": "aws"}, "jwt/": {"type": "jwt"}, "pods/": {"type": "kubernetes"}, "self/": {"type": "kubernetes"}}`,
		"auth/jwt/config": `{"default_role": "a"}`, "auth/pods/config": `{"issuer": "a"}`, "auth/self/config": forbidden,
	})
	v, err := vaultimport.Verify(t.Context(), from, to)
	if err != nil || strings.Join(v.Connected, " ") != "auth/aws auth/jwt auth/pods auth/self aws" {
		t.Fatalf("%+v, %v", v, err)
	}
	broken.Store(true)
	idp.Down(true)
	if v, err = vaultimport.Verify(t.Context(), from, to); err != nil || len(v.Connected) != 0 || len(v.NotConnected) != 5 {
		t.Fatalf("%+v, %v", v, err)
	}
}
