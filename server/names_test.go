//go:build linux

package server_test

import (
	"context"
	"crypto/tls"
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// A load balancer has come in front of a cluster that is years old: its name is written into the
// configuration of a node, and is in the certificate soon after.
func TestNameThatIsConfiguredLater(t *testing.T) {
	t.Parallel()
	dir, nodes := t.TempDir(), clienttest.Addresses(3)
	c, err := devcluster.Start(t.Context(), devcluster.Options{Dir: dir, Nodes: nodes, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Stop() }()
	c.StopNode(2)
	listen := nodes[2].Listen
	cfg := &server.Config{
		NodeID: "n3", DataDir: filepath.Join(dir, "n3"), Advertise: nodes[2].Host, Names: []string{"Vault.example.com", "192.0.2.7"}, Listen: &listen,
	}
	if err := cfg.Check(); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- server.Run(ctx, cfg, slog.New(slog.DiscardHandler)) }()
	defer func() { stop(); <-ended }()
	testwait.Eventually(t, func() error {
		conn, err := tls.Dial("tcp", cfg.APIAddress(), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
		if err != nil {
			return err
		}
		defer conn.Close()
		for _, name := range append(cfg.Names, nodes[2].Host, "localhost", "127.0.0.1") {
			if err := conn.ConnectionState().PeerCertificates[0].VerifyHostname(name); err != nil {
				return err
			}
		}
		return nil
	})
}
