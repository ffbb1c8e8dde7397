//go:build accept && linux

package foundation

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Nodes renew certificates that live a minute, while clients write and never notice.
func TestCertificatesRenewUnderLoad(t *testing.T) {
	t.Parallel()
	c := harness.New(t, harness.Options{})
	for _, n := range c.Nodes {
		n.Stop()
		n.Configure(`certificate_ttl = "60s"`)
		n.Start()
		n.AwaitSetup()
	}
	c.Init()
	c.Unseal()
	c.Join()

	w := load.NewWrites(c.Client().KV(""))
	l := load.Start(4, w.Do)
	defer l.Stop()
	// A connection that stands asks for no certificate, so some clients come anew for each call.
	config := c.Config()
	fresh := load.Start(2, func(ctx context.Context, _, _ int) error {
		k, err := client.New(config)
		if err != nil {
			return err
		}
		_, err = k.Sys().ListMounts(ctx, &conclavev1.ListMountsRequest{})
		return errors.Join(err, k.Close())
	})
	defer fresh.Stop()
	serials := map[string]bool{}
	end := time.Now().Add(10 * time.Minute)
	for time.Now().Before(end) && !(testsize.Short() && len(serials) > len(c.Nodes)) {
		awaitProgress(t, l, 10)
		for _, n := range c.Nodes {
			serials[serial(t, n)] = true
		}
		time.Sleep(time.Second)
	}
	l.Stop()
	fresh.Stop()
	failures := append(l.Failures(), fresh.Failures()...)
	for _, err := range failures {
		t.Errorf("a call failed: %v", err)
	}
	if len(serials) <= len(c.Nodes) {
		t.Error("no certificate was renewed")
	}
	mustKeep(t, c, w)
	harness.Report(t, "no failed request in 10 minutes", "%d writes and %d new connections over %d certificates of %d nodes, %d failed",
		w.Acknowledged(), fresh.Done(), len(serials), len(c.Nodes), len(failures))
}

// The certificate authority changes again and again while nodes die in the middle, and clients
// never notice: neither those that renew their certificates nor those that know the first authority
// alone.
func TestAuthorityChangesWhileNodesDie(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	first := c.Config()
	config := first
	config.Certificate, config.Key = nil, nil
	config.Identity = func() (certificate, key []byte, err error) {
		now := c.Config()
		return now.Certificate, now.Key, nil
	}
	standing, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	defer standing.Close()
	w := load.NewWrites(standing.KV(""))
	loads := []*load.Load{load.Start(4, w.Do), load.Start(2, func(ctx context.Context, _, _ int) error {
		k, err := client.New(config)
		if err != nil {
			return err
		}
		_, err = k.Sys().ListMounts(ctx, &conclavev1.ListMountsRequest{})
		return errors.Join(err, k.Close())
	})}
	// Programs without the SDK know a single node. This one lives.
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(first.CA)
	spared := c.Nodes[0]
	loads = append(loads, load.Start(1, func(ctx context.Context, _, _ int) error {
		d := tls.Dialer{Config: &tls.Config{RootCAs: roots, NextProtos: []string{"h2"}}}
		conn, err := d.DialContext(ctx, "tcp", spared.API())
		if err != nil {
			return err
		}
		return conn.Close()
	}))
	for _, l := range loads {
		defer l.Stop()
	}
	rounds := testsize.Rounds(8, 2) // over more changes nodes do not lead a client that knows the first authority alone
	for round := range rounds {
		victim := c.Nodes[1+round%2]
		for _, step := range [][]string{{"rotate"}, {"finish", "--yes"}} {
			done := make(chan error, 1)
			go func() {
				_, err := c.Try("", append([]string{"operator", "ca"}, step...)...)
				done <- err
			}()
			victim.Kill()
			victim.Start()
			if err := <-done; err != nil {
				t.Fatal(err)
			}
			c.AwaitReady()
			for _, l := range loads {
				awaitProgress(t, l, 10)
			}
		}
	}
	calls, failures := 0, 0
	for _, l := range loads {
		l.Stop()
		calls += l.Done()
		for _, err := range l.Failures() {
			failures++
			t.Errorf("a call failed: %v", err)
		}
	}
	for _, n := range c.Nodes {
		old := first
		old.Addresses = []string{n.API()}
		k, err := client.New(old)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := k.Sys().ListMounts(t.Context(), &conclavev1.ListMountsRequest{}); !errors.Is(err, client.ErrUnauthenticated) {
			t.Errorf("%s takes a certificate of the first authority: %v", n.ID, err)
		}
		_ = k.Close()
	}
	mustKeep(t, c, w)
	t.Logf("%d calls over %d authorities, %d failed", calls, rounds+1, failures)
}

// serial returns the number of the certificate that a node shows to clients, which must be valid.
func serial(t *testing.T, n *harness.Node) string {
	t.Helper()
	conn, err := tls.Dial("tcp", n.API(), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	leaf := conn.ConnectionState().PeerCertificates[0]
	if time.Now().After(leaf.NotAfter) {
		t.Errorf("%s shows a certificate that has expired", n.ID)
	}
	return leaf.SerialNumber.String()
}
