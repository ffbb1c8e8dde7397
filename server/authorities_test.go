//go:build linux

package server_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// shows checks that a node answers, by itself, with a certificate of the newest authority.
func shows(ctx context.Context, config client.Config, address string) error {
	config.Addresses, config.FailFast = []string{address}, true
	node, err := client.New(config)
	if err != nil {
		return err
	}
	defer node.Close()
	text, err := node.Call(ctx, "read", "sys/ca", nil)
	if err != nil {
		return err
	}
	var newest struct{ CA client.PEM }
	if err := json.Unmarshal(text, &newest); err != nil {
		return err
	}
	conn, err := tls.Dial("tcp", address, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	if err != nil {
		return err
	}
	defer conn.Close()
	authorities, err := ca.ParseCertificates(newest.CA)
	if err != nil {
		return err
	}
	return conn.ConnectionState().PeerCertificates[0].CheckSignatureFrom(authorities[0])
}

// A node that was down while the authority changed, twice, finds the others, and they take it by
// its key. One that ends in the middle goes on, and a new one that has never seen the old
// authorities gets the state, though some of it was signed by them.
func TestNodesThatMissANewAuthority(t *testing.T) {
	t.Parallel()
	cluster := start(t, t.TempDir(), 3)
	config := client.Config{Addresses: cluster.Config.Addresses, CA: cluster.Config.CA, Token: cluster.RootToken}
	k := clienttest.Connect(t, config)
	call := func(path string) {
		t.Helper()
		if _, err := k.Call(t.Context(), "write", path, nil); err != nil {
			t.Fatal(err)
		}
	}
	ctx, end := context.WithCancel(t.Context())
	ended := make(chan error, 3)
	run := func(run func() error) { go func() { ended <- run() }() }
	defer func() {
		end()
		for range cap(ended) {
			if err := <-ended; err != nil {
				t.Error(err)
			}
		}
	}()

	cluster.StopNode(2)
	call("sys/ca/rotate")
	cluster.StopNode(1)
	run(func() error { return cluster.RunNode(ctx, 1) })
	renewed := func(addresses ...string) {
		t.Helper()
		for _, address := range addresses {
			testwait.Eventually(t, func() error {
				if err := shows(t.Context(), config, address); err != nil {
					return fmt.Errorf("%s: %w", address, err)
				}
				return nil
			})
		}
	}
	renewed(config.Addresses[:2]...)
	call("sys/ca/finish")
	call("sys/ca/rotate")
	renewed(config.Addresses[:2]...)
	call("sys/ca/finish")
	run(func() error { return cluster.RunNode(ctx, 2) })

	made, err := k.Sys().CreateJoinToken(t.Context(), &conclavev1.CreateJoinTokenRequest{NodeId: "n4"})
	if err != nil {
		t.Fatal(err)
	}
	at := clienttest.Addresses(1)[0]
	cfg := &server.Config{NodeID: "n4", DataDir: filepath.Join(t.TempDir(), "n4"), Advertise: at.Host, Listen: &at.Listen}
	if err := cfg.Check(); err != nil {
		t.Fatal(err)
	}
	run(func() error { return server.Run(ctx, cfg, slog.New(slog.NewJSONHandler(t.Output(), nil))) })
	conn, err := socket.Client(filepath.Join(cfg.DataDir, server.SetupSocket))
	if err != nil {
		t.Fatal(err)
	}
	_, err = conclavev1.NewSetupClient(conn).UseJoinToken(ctx, &conclavev1.UseJoinTokenRequest{Token: made.Token}, grpc.WaitForReady(true))
	if err := errors.Join(err, conn.Close()); err != nil {
		t.Fatal(err)
	}
	renewed(config.Addresses[2], cfg.APIAddress())
}

// A cluster for trying things out starts again after its first authority has ended, and the
// certificate of its operator with it.
func TestDevClusterOutlivesItsAuthority(t *testing.T) {
	t.Parallel()
	options := devcluster.Options{Dir: t.TempDir(), Nodes: clienttest.Addresses(1), Logger: slog.New(slog.NewJSONHandler(t.Output(), nil))}
	for range 2 {
		c, err := devcluster.Start(t.Context(), options)
		if err != nil {
			t.Fatal(err)
		}
		k := clienttest.Connect(t, c.Config)
		for _, path := range []string{"sys/ca/rotate", "sys/ca/finish"} {
			if _, err := k.Call(t.Context(), "write", path, nil); err != nil {
				t.Error(err)
			}
		}
		if err := c.Stop(); err != nil {
			t.Fatal(err)
		}
	}
}
