package client_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

func TestOnlyNodesOfTheClusterAreTrusted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster, foreign := newFakeCluster(t), newFakeCluster(t)
		foreign.listen = cluster.listen
		answer := func(context.Context, call) (any, error) { return object(1, `{}`), nil }
		for name, node := range map[string]*fakeNode{
			"not issued by this cluster": foreign.node(answer),
			"not a node certificate":     cluster.nodeAs(ca.Subject{Role: ca.Operator, Name: "eve"}, answer),
		} {
			_, err := cluster.client(client.Config{FailFast: true, Token: "t0ken"}, node).KV("").Get(t.Context(), "a")
			if !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), name) || len(node.seen()) != 0 {
				t.Errorf("want %q, got %v", name, err)
			}
		}
		_, err := cluster.client(client.Config{FailFast: true, Cluster: "c2"}, cluster.node(answer)).KV("").Get(t.Context(), "a")
		if err == nil || !strings.Contains(err.Error(), "another cluster") {
			t.Errorf("another cluster id: got %v", err)
		}
	})
}

func TestRenewedCertificateIsTakenUp(t *testing.T) {
	cluster := newLoopbackCluster(t)
	dir := t.TempDir()
	certificate, keyFile := filepath.Join(dir, "cert"), filepath.Join(dir, "key")
	issue := func(name string) {
		c, k := cluster.identity(ca.Subject{Role: ca.Client, Name: name})
		if err := errors.Join(os.WriteFile(certificate, c, 0o600), os.WriteFile(keyFile, k, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	issue("old")
	var expired atomic.Bool
	node := cluster.node(func(ctx context.Context, _ call) (any, error) {
		if expired.Load() && peerName(ctx) == "old" {
			return nil, refusal(codes.Unauthenticated, "unauthenticated", "the certificate has expired")
		}
		return object(1, `{}`), nil
	})
	clearEnvironment(t)
	if err := os.WriteFile(filepath.Join(dir, "ca"), cluster.pem(), 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("CONCLAVE_ADDR", node.address)
	t.Setenv("CONCLAVE_CACERT", filepath.Join(dir, "ca"))
	t.Setenv("CONCLAVE_CLIENT_CERT", certificate)
	t.Setenv("CONCLAVE_CLIENT_KEY", keyFile)
	config, err := client.FromEnvironment()
	if err != nil {
		t.Fatal(err)
	}
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	get := func() error {
		_, err := c.KV("").Get(t.Context(), "a")
		return err
	}
	if err := get(); err != nil {
		t.Fatal(err)
	}
	expired.Store(true)
	if err := get(); !errors.Is(err, client.ErrUnauthenticated) {
		t.Errorf("with the old certificate: got %v", err)
	}
	issue("new")
	if err := get(); err != nil {
		t.Errorf("with the new certificate: %v", err)
	}
}

// Each node has a connection of its own, which began with the certificate of its time.
func TestRenewedCertificateIsTakenUpAtEachNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		var renewed, down atomic.Bool
		answer := func(ctx context.Context) (any, error) {
			if renewed.Load() && peerName(ctx) == "old" {
				return nil, refusal(codes.Unauthenticated, "unauthenticated", "the certificate is of a former authority")
			}
			return object(1, `{}`), nil
		}
		first := cluster.node(func(ctx context.Context, _ call) (any, error) {
			if down.Load() && !renewed.Load() {
				return nil, refusal(codes.Unavailable, "unavailable", "no leader")
			}
			return answer(ctx)
		})
		second := cluster.node(func(ctx context.Context, _ call) (any, error) {
			if peerName(ctx) == "new" {
				return nil, refusal(codes.Unavailable, "unavailable", "no leader")
			}
			return answer(ctx)
		})
		certificate := map[bool][2][]byte{}
		for now, name := range map[bool]string{false: "old", true: "new"} {
			c, k := cluster.identity(ca.Subject{Role: ca.Client, Name: name})
			certificate[now] = [2][]byte{c, k}
		}
		c := cluster.client(client.Config{Identity: func() ([]byte, []byte, error) {
			now := certificate[renewed.Load()]
			return now[0], now[1], nil
		}}, first, second)
		for range 2 { // at the first node, and then at the second
			if _, err := c.KV("").Get(t.Context(), "a"); err != nil {
				t.Fatal(err)
			}
			down.Store(true)
		}
		renewed.Store(true)
		if _, err := c.KV("").Get(t.Context(), "a"); err != nil {
			t.Errorf("with a new certificate: %v", err)
		}
	})
}
