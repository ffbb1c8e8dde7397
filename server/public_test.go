package server_test

import (
	"crypto/x509"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

func TestThePublicPortServesCRLsAlthoughHTTPSNeedsCertificates(t *testing.T) {
	t.Parallel()
	nodes := clienttest.Addresses(1)
	nodes[0].Listen.Public, nodes[0].Listen.HTTPCertificate = nodes[0].Host+":8280", true
	cluster, err := devcluster.Start(t.Context(), devcluster.Options{Dir: t.TempDir(), Nodes: nodes, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cluster.Stop() })
	c := clienttest.Connect(t, cluster.Config)
	if _, err := c.Call(t.Context(), "write", "sys/mounts/pki", map[string]any{"type": "pki"}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Call(t.Context(), "write", "pki/root/generate/internal", map[string]any{"common_name": "Root", "key_type": "ec"}); err != nil {
		t.Fatal(err)
	}
	get := func(path string) (int, []byte) {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+nodes[0].Listen.Public+"/v1/"+path, nil)
		r.Close, r.Header = true, http.Header{"X-Vault-Token": {cluster.RootToken}}
		w, err := new(http.Transport).RoundTrip(r)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = w.Body.Close() }()
		body, _ := io.ReadAll(w.Body)
		return w.StatusCode, body
	}
	status, body := get("pki/crl")
	if _, err := x509.ParseRevocationList(body); err != nil {
		t.Errorf("status %d: %v", status, err)
	}
	for _, path := range []string{"pki/config/acme", "pki/acme/directory", "sys/mounts"} {
		if status, body := get(path); status != http.StatusNotFound || !strings.Contains(string(body), "only public endpoints") {
			t.Errorf("%s: %d %s", path, status, body)
		}
	}
	config := server.Config{NodeID: "n1", DataDir: t.TempDir(), Listen: &server.Listen{Public: "8280"}}
	if err := config.Check(); err == nil || !strings.Contains(err.Error(), "listen.public") {
		t.Errorf("a port without a colon: %v", err)
	}
}
