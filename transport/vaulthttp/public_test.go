package vaulthttp_test

import (
	"context"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/transport/vaulthttp"
)

func TestPublicPortServesOnlyPublicRoutes(t *testing.T) {
	t.Parallel()
	e := newEdge(t)
	e.write(time.Minute, "sys/mounts/pki", `{"type":"responder"}`)
	e.write(time.Minute, "sys/namespaces/team", "")
	e.write(time.Minute, "team/sys/mounts/pki", `{"type":"responder"}`)
	e.write(time.Minute, "secret/data/a", `{"data":{"a":"b"}}`)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error)
	go func() {
		served <- (&vaulthttp.Server{Core: e.Core, Logger: e.Logger, Ready: func() bool { return true }}).RunPublic(ctx, l)
	}()
	for request, want := range map[string]int{
		"GET pki/public/MF//a": 201, "HEAD pki/public": 201, "POST pki/public": 201, "GET team/pki/public": 201,
		"DELETE pki/public": 404, "GET pki/ocsp": 404, "GET secret/data/a": 404, "GET secret/data/a?help=1": 404, "GET sys/health": 404,
		"POST sys/unseal": 404, "GET sys/storage/raft/snapshot": 404, "POST sys/wrapping/unwrap": 404, "GET nowhere/public": 404,
	} {
		method, path, _ := strings.Cut(request, " ")
		r, _ := http.NewRequestWithContext(ctx, method, "http://"+l.Addr().String()+"/v1/"+path, nil)
		r.Close, r.Header = true, http.Header{"X-Vault-Token": {e.token}, "X-Vault-Wrap-Ttl": {"1m"}}
		w, err := new(http.Transport).RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(w.Body)
		if _ = w.Body.Close(); w.StatusCode != want || want == 404 && !strings.Contains(string(body), "only public endpoints") {
			t.Errorf("%s: %d %s", request, w.StatusCode, body)
		}
	}
	stop()
	if err := <-served; err != nil {
		t.Error(err)
	}
}
