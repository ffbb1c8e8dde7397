package client_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"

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
				p, _ := peer.FromContext(ctx)
				return object(1, string(ca.EncodeCertificates(p.AuthInfo.(credentials.TLSInfo).State.PeerCertificates[0].Raw))), nil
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
