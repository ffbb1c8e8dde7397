//go:build accept && linux

package pki

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// handshake connects two certificates with mutual TLS.
func handshake(ctx context.Context, roots *x509.CertPool, server, client data) error {
	a, b := net.Pipe()
	defer func() { _, _ = a.Close(), b.Close() }()
	accepted := make(chan error, 1)
	go func() {
		accepted <- tls.Server(a, &tls.Config{
			Certificates: []tls.Certificate{must(server.pair())}, ClientCAs: roots, ClientAuth: tls.RequireAndVerifyClientCert, SessionTicketsDisabled: true,
		}).HandshakeContext(ctx)
	}()
	err := tls.Client(b, &tls.Config{Certificates: []tls.Certificate{must(client.pair())}, RootCAs: roots, ServerName: "a.example.com"}).HandshakeContext(ctx)
	_ = b.Close()
	return errors.Join(err, <-accepted)
}

func TestIntermediateRenewsUnderLoad(t *testing.T) {
	testsize.FullOnly(t, "it takes three renewals in real time")
	testsize.Alone(t)
	c := startCA(t, 3)
	csr := c.write("pki/intermediate/generate/internal", fields{"common_name": "Minute", "key_type": "ec"}).CSR
	signed := c.write("pki/root/sign-intermediate", fields{"csr": csr, "ttl": "1m"})
	id := c.write("pki/intermediate/set-signed", fields{"certificate": signed.Certificate}).Imported[0]
	for role, unstored := range map[string]bool{"0": false, "1": true} {
		c.write("pki/roles/"+role, fields{"allow_any_name": true, "key_type": "ec", "ttl": "20s", "issuer_ref": id, "no_store": unstored})
	}
	roots := x509.NewCertPool()
	roots.AddCert(parse(c.root))
	var mu sync.Mutex
	issuers, previous := map[string]bool{}, make([]data, 6)
	pace := time.NewTicker(20 * time.Millisecond)
	defer pace.Stop()
	l := load.Start(len(previous), func(ctx context.Context, worker, _ int) error {
		<-pace.C
		ctx = context.WithoutCancel(ctx)
		var d data
		_, err := c.web.At(c.Nodes[worker%3]).Try(ctx, "write", fmt.Sprint("pki/issue/", worker%2), fields{"common_name": "a.example.com"}, &d)
		if err != nil {
			return err
		}
		mu.Lock()
		issuers[d.IssuingCA] = true
		mu.Unlock()
		client := previous[worker] // which has the old chain after a renewal
		if previous[worker] = d; client.Certificate == "" {
			return nil
		}
		return handshake(ctx, roots, d, client)
	})
	testwait.Within(t, 3*time.Minute, func() error {
		mu.Lock()
		defer mu.Unlock()
		if len(issuers) < 4 {
			return fmt.Errorf("%d renewals", len(issuers)-1)
		}
		return nil
	})
	l.Stop()
	if failures := l.Failures(); len(failures) > 0 {
		t.Fatalf("%d failures, the first: %v", len(failures), failures[0])
	}
	harness.Report(t, "3 renewals without a failure", "%d certificates and handshakes on three nodes", l.Done())
}
