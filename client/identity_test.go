package client_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

func TestReplacedCertificateIsNoticedAndUsed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		var issued atomic.Pointer[[2][]byte]
		issue := func() {
			certificate, key := cluster.identity(ca.Subject{Role: ca.Operator, Name: "app"})
			issued.Store(&[2][]byte{certificate, key})
		}
		issue()
		c := cluster.client(client.Config{Identity: func() ([]byte, []byte, error) { pair := issued.Load(); return pair[0], pair[1], nil }},
			cluster.node(func(ctx context.Context, _ call) (any, error) {
				return object(1, presented(ctx)), nil
			}))
		for range 2 {
			replaced := c.WatchIdentity()
			c.RefreshCertificate()
			if s, err := c.KV("").Get(t.Context(), "a"); err != nil || string(s.Bytes()) != string(issued.Load()[0]) {
				t.Fatalf("the newest certificate is not used: %v", err)
			}
			if replaced() {
				t.Error("an unchanged certificate is reported as replaced")
			}
			if issue(); !replaced() {
				t.Error("a new certificate is not noticed")
			}
		}
	})
}

// Two requests are rejected on one connection. The first reconnects with the new certificate before
// the second handles its rejection, which therefore finds the newest certificate already in use.
func TestRejectionOnAReplacedConnectionIsRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		oldCertificate, oldKey := cluster.identity(ca.Subject{Role: ca.Operator, Name: "app"})
		newCertificate, newKey := cluster.identity(ca.Subject{Role: ca.Operator, Name: "app"})
		var rejected, overtaken atomic.Bool
		var c *client.Client
		identity := func() ([]byte, []byte, error) {
			if !rejected.Load() {
				return oldCertificate, oldKey, nil
			}
			if overtaken.CompareAndSwap(false, true) {
				if _, err := c.KV("").Get(t.Context(), "first"); err != nil {
					t.Errorf("the first request: %v", err)
				}
			}
			return newCertificate, newKey, nil
		}
		c = cluster.client(client.Config{Identity: identity}, cluster.node(func(ctx context.Context, _ call) (any, error) {
			if presented(ctx) == string(oldCertificate) {
				rejected.Store(true)
				return nil, refusal(codes.Unauthenticated, "unauthenticated", "the CA is retired")
			}
			return object(1, "{}"), nil
		}))
		if _, err := c.KV("").Get(t.Context(), "second"); err != nil || !overtaken.Load() {
			t.Errorf("the second request: %v; overtaken: %t", err, overtaken.Load())
		}
	})
}

// presented returns the caller's certificate as PEM.
func presented(ctx context.Context) string {
	p, _ := peer.FromContext(ctx)
	return string(ca.EncodeCertificates(p.AuthInfo.(credentials.TLSInfo).State.PeerCertificates[0].Raw))
}
