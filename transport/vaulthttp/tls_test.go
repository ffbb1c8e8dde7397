package vaulthttp_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

// Older runtimes have no TLS 1.3. They get the suites with ECDHE and AEAD, on this port alone.
func TestTLS12(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(c.Config.CA)
	address := newUser(t, c, "").nodes[0] + "sys/seal-status"
	answers := func(version, suite uint16) bool {
		config := &tls.Config{RootCAs: roots, MinVersion: version, MaxVersion: version, CipherSuites: []uint16{suite}}
		a, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}).Get(address)
		return err == nil && a.Body.Close() == nil && a.StatusCode == http.StatusOK
	}
	for _, suite := range slices.Concat(tls.CipherSuites(), tls.InsecureCipherSuites()) {
		aead := strings.Contains(suite.Name, "GCM") || strings.Contains(suite.Name, "POLY1305")
		want := aead && strings.HasPrefix(suite.Name, "TLS_ECDHE_ECDSA_") // by the key of the node
		if got := answers(tls.VersionTLS12, suite.ID); got != want {
			t.Errorf("TLS 1.2 with %s is answered: %v", suite.Name, got)
		}
	}
	if answers(tls.VersionTLS11, tls.TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA) {
		t.Error("TLS 1.1 is answered")
	}
	if conn, err := tls.Dial("tcp", c.Config.Addresses[0], &tls.Config{RootCAs: roots, MaxVersion: tls.VersionTLS12}); err == nil {
		_ = conn.Close()
		t.Error("the gRPC port takes TLS 1.2")
	}
}
