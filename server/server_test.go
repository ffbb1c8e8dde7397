//go:build linux

package server_test

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// start runs a cluster with its data below dir until the test ends.
func start(t *testing.T, dir string, nodes int) *devcluster.Cluster {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	c, err := devcluster.Start(ctx, devcluster.Options{
		Dir: dir, Nodes: clienttest.Addresses(nodes), Logger: slog.New(slog.NewJSONHandler(t.Output(), nil)),
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Stop(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// A node that has lost its log has forgotten what it acknowledged. With one that merely lags it
// could elect a leader that lacks it too. Its identity is in another file, which has to say that
// there was a log.
func TestNodeWithoutItsLog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := start(t, dir, 3)
	c.StopNode(2)
	if err := os.RemoveAll(filepath.Join(dir, "n3", "raft")); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := c.RunNode(ctx, 2); err == nil || !strings.Contains(err.Error(), "operator remove n3") {
		t.Errorf("a node without its log runs on: %v", err)
	}

	// What the error advises works, and keeps the audit log.
	sys := clienttest.Connect(t, c.Config).Sys()
	if _, err := sys.RemoveMember(ctx, &conclavev1.RemoveMemberRequest{NodeId: "n3"}); err != nil {
		t.Fatal(err)
	}
	entries, err := os.ReadDir(filepath.Join(dir, "n3"))
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range entries {
		if e.Name() == "audit" {
			continue
		}
		if err := os.RemoveAll(filepath.Join(dir, "n3", e.Name())); err != nil {
			t.Fatal(err)
		}
	}
	old, err := audit.Verify(filepath.Join(dir, "n3", "audit"))
	if err != nil || old.Bad != nil {
		t.Fatal(old.Bad, err)
	}
	token, err := sys.CreateJoinToken(ctx, &conclavev1.CreateJoinTokenRequest{NodeId: "n3"})
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		defer cancel()
		if err := c.RunNode(ctx, 2); err != nil {
			t.Error(err)
		}
	})
	if _, err := setupOf(t, filepath.Join(dir, "n3")).UseJoinToken(ctx, &conclavev1.UseJoinTokenRequest{Token: token.Token}, grpc.WaitForReady(true)); err != nil {
		t.Error(err)
	}
	cancel()
	running.Wait()
	if report, err := audit.Verify(filepath.Join(dir, "n3", "audit"), &old.Head); err != nil || report.Bad != nil {
		t.Errorf("the audit log of a node that has joined anew: %+v, %v", report, err)
	}
}

// setupOf connects to the socket of a node that belongs to no cluster.
func setupOf(t *testing.T, dir string) conclavev1.SetupClient {
	t.Helper()
	conn, err := socket.Client(filepath.Join(dir, server.SetupSocket))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conclavev1.NewSetupClient(conn)
}

// A start without the small file of the node's identity deleted the Raft log beside it, which was
// the only copy of all secrets.
func TestNodeWithoutItsIdentity(t *testing.T) {
	t.Parallel()
	o := devcluster.Options{Dir: t.TempDir(), Nodes: clienttest.Addresses(1), Logger: slog.New(slog.NewJSONHandler(t.Output(), nil))}
	c, err := devcluster.Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := clienttest.Connect(t, c.Config).KV("secret").Put(t.Context(), "app", client.Bytes([]byte("v"))); err != nil {
		t.Fatal(err)
	}
	if err := c.Stop(); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(o.Dir, "n1", "node.json")
	if err := os.Rename(file, file+".away"); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if err := c.RunNode(ctx, 0); err == nil || !strings.Contains(err.Error(), file+" is missing") {
		t.Errorf("a node without its identity runs on: %v", err)
	}
	if err := os.Rename(file+".away", file); err != nil {
		t.Fatal(err)
	}
	if c, err = devcluster.Start(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	defer c.Stop()
	if _, err := clienttest.Connect(t, c.Config).KV("secret").Get(t.Context(), "app"); err != nil {
		t.Error(err)
	}
}

// An init that ends with the process leaves an audit log of a cluster that never was. The next one
// must work, and throw nothing away.
func TestInitAfterAnInterruptedOne(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "n1"), 0o700); err != nil {
		t.Fatal(err)
	}
	log, err := audit.Open(audit.Options{Dir: filepath.Join(dir, "n1", "audit"), Node: "n1", Cluster: "interrupted"})
	if err != nil {
		t.Fatal(err)
	}
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	start(t, dir, 1)
	kept, _ := filepath.Glob(filepath.Join(dir, "n1", "audit.before-*", "*.jsonl"))
	if len(kept) != 1 {
		t.Errorf("of the old audit log %v is left", kept)
	}
}

// When anything after the audit log could not be opened, the node panicked instead of saying why.
func TestNodeWithADamagedLog(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := start(t, dir, 1)
	c.StopNode(0)
	if err := os.WriteFile(filepath.Join(dir, "n1", "raft", "raft.db"), []byte("not a log"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := c.RunNode(t.Context(), 0); err == nil || !strings.Contains(err.Error(), "the Raft log of this node is damaged") {
		t.Errorf("a node with a damaged log: %v", err)
	}
}
