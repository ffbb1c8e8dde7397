package vaulthttp_test

import (
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net/http"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

func TestPortForCertifiedClients(t *testing.T) {
	t.Parallel()
	at := clienttest.Addresses(1)
	at[0].Listen.HTTPCertificate = true
	c, err := devcluster.Start(t.Context(), devcluster.Options{Dir: t.TempDir(), Nodes: at, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Stop() })
	operator, err := tls.X509KeyPair(c.Config.Certificate, c.Config.Key)
	if err != nil {
		t.Fatal(err)
	}
	stranger := testca.New(t, "other").Issue(x509.Certificate{})
	other, err := tls.X509KeyPair([]byte(stranger.PEM()), []byte(stranger.KeyPEM()))
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(c.Config.CA)
	for _, x := range []struct {
		name        string
		certificate []tls.Certificate
		welcome     bool
	}{{"nobody", nil, false}, {"a stranger", []tls.Certificate{other}, false}, {"an operator", []tls.Certificate{operator}, true}} {
		transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: x.certificate, MinVersion: tls.VersionTLS13}}
		r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, c.Vault[0]+"/v1/sys/health", http.NoBody)
		if err != nil {
			t.Fatal(err)
		}
		a, err := (&http.Client{Transport: transport}).Do(r)
		if (err == nil) != x.welcome {
			t.Errorf("%s connects: %v", x.name, err)
		}
		if err == nil {
			_ = a.Body.Close()
		}
		transport.CloseIdleConnections()
	}
}
