//go:build linux

// Package clienttest gives tests a real cluster to talk to: real Raft, TLS and disks, in the memory
// of the test's process.
//
//	func TestApp(t *testing.T) {
//		secrets := clienttest.New(t)
//		_, err := secrets.KV("secret").Put(t.Context(), "app/db", client.Bytes([]byte("s3cret")))
//		...
//	}
package clienttest

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// New returns a client of a cluster of one node, as its operator. Both end with the test.
func New(t testing.TB) *client.Client {
	t.Helper()
	return Connect(t, Start(t, 1).Config)
}

// Connect returns a client that ends with the test.
func Connect(t testing.TB, config client.Config) *client.Client {
	t.Helper()
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Start runs a cluster of n nodes until the test ends.
func Start(t testing.TB, n int) *devcluster.Cluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := devcluster.Start(ctx, devcluster.Options{
		Dir: t.TempDir(), Nodes: Addresses(n), Logger: slog.New(slog.NewJSONHandler(t.Output(), nil)),
	})
	if err != nil {
		t.Fatalf("failed to start the test cluster: %v", err)
	}
	t.Cleanup(func() {
		if err := c.Stop(); err != nil {
			t.Errorf("failed to stop the test cluster: %v", err)
		}
	})
	return c
}

// Addresses are of n nodes with the usual ports, on loopback addresses that no other test uses.
func Addresses(n int) []devcluster.Address {
	out := make([]devcluster.Address, n)
	network := testnet.Reserve()
	for i := range out {
		host := fmt.Sprintf("%s.%d", network, i+1)
		out[i] = devcluster.Address{Host: host, Listen: server.Listen{
			HTTP: host + ":8200", API: host + ":8210", Peer: host + ":8211", Gossip: host + ":8212", Telemetry: host + ":8213",
		}}
	}
	return out
}
