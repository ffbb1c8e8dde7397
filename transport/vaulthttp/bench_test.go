package vaulthttp_test

import (
	"crypto/tls"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"
)

// discard is a connection that takes every answer.
type discard struct {
	header http.Header
	status int
}

func (d *discard) Header() http.Header         { return d.header }
func (d *discard) Write(b []byte) (int, error) { return len(b), nil }
func (d *discard) WriteHeader(status int)      { d.status = status }

// What the edge and core do for a request, without net/http's server and without Raft.
func BenchmarkServe(b *testing.B) {
	e := newEdge(b)
	secret := fmt.Sprintf(`{"data":{"value":%q}}`, strings.Repeat("x", 256))
	e.write(time.Minute, "secret/data/app/db", secret)
	e.write(time.Minute, "sys/policies/acl/app", fmt.Sprintf(`{"policy":%q}`, `path "secret/data/app/*" { capabilities = ["read", "update"] }
path "auth/token/create" { capabilities = ["update"] }`))
	_, token := e.write(time.Minute, "auth/token/create", `{"policies":["app"],"ttl":"2h"}`)
	for _, x := range []struct{ name, method, path, body string }{
		{"read", "GET", "secret/data/app/db", ""},
		{"write", "POST", "secret/data/app/db", secret},
		{"token", "POST", "auth/token/create", `{"ttl":"30m"}`},
	} {
		b.Run(x.name, func(b *testing.B) {
			body := strings.NewReader("")
			r := httptest.NewRequestWithContext(b.Context(), x.method, "/v1/"+x.path, nil)
			r.TLS, r.Body, r.ContentLength = new(tls.ConnectionState), io.NopCloser(body), int64(len(x.body))
			r.Header.Set("X-Vault-Token", at(token, "auth.client_token"))
			w := &discard{header: http.Header{}}
			b.ReportAllocs()
			for b.Loop() {
				body.Reset(x.body)
				if e.ServeHTTP(w, r); w.status != http.StatusOK {
					b.Fatalf("the status is %d", w.status)
				}
			}
		})
	}
}
