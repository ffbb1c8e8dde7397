//go:build linux

package server_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/transport/status"
)

// socketOf connects to a node's own socket.
func socketOf(t *testing.T, dir string) *grpc.ClientConn {
	t.Helper()
	conn, err := socket.Client(filepath.Join(dir, server.LocalSocket))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

func requestRestart(t *testing.T, dir string) error {
	t.Helper()
	_, err := conclavev1.NewLocalClient(socketOf(t, dir)).RequestRestart(t.Context(), new(conclavev1.RequestRestartRequest))
	return status.Fault(err)
}

func TestNodeHasASocketForAsLongAsItRuns(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := start(t, dir, 1)
	file := filepath.Join(dir, "n1", server.LocalSocket)
	if err := requestRestart(t, filepath.Dir(file)); !fault.Is(err, fault.Precondition) {
		t.Errorf("a node that nobody could unseal may restart: %v", err)
	}
	c.StopNode(0)
	if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the socket outlives its node: %v", err)
	}
}

// Neither of two nodes can lead alone, and the one that has stayed still has the keys.
func TestOneOfTwoNodesRestarts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := start(t, dir, 2)
	if err := requestRestart(t, filepath.Join(dir, "n1")); err != nil {
		t.Fatal(err)
	}
	c.StopNode(0)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- c.RunNode(ctx, 0) }()
	defer func() { stop(); <-ended }()
	testwait.Eventually(t, func() error { return requestRestart(t, filepath.Join(dir, "n2")) })
}

// Machines that updated at the same time restarted all nodes at once. Then nobody had the keys, and
// the cluster stayed sealed.
func TestNodesRestartOneAtATime(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := start(t, dir, 3)
	node := func(i int) string { return filepath.Join(dir, []string{"n1", "n2", "n3"}[i]) }
	leader := func() string {
		t.Helper()
		// The third node can learn of a new leader later than the node that has handed over.
		s, err := conclavev1.NewSysClient(socketOf(t, node(0))).Status(t.Context(), new(conclavev1.StatusRequest))
		if err != nil {
			t.Fatal(err)
		}
		return s.LeaderId
	}
	if leader() != "n1" {
		t.Fatal("this test begins with the first node as the leader")
	}
	if err := requestRestart(t, node(0)); err != nil {
		t.Fatal(err)
	}
	if leader() == "n1" {
		t.Error("a leader may restart before another node leads")
	}
	for i := 1; i < 3; i++ {
		if err := requestRestart(t, node(i)); !fault.Is(err, fault.Unavailable) {
			t.Errorf("a second node may restart: %v", err)
		}
	}
	if err := requestRestart(t, node(0)); err != nil {
		t.Errorf("a node that asks again: %v", err)
	}
	c.StopNode(0)
	if err := requestRestart(t, node(1)); !fault.Is(err, fault.Unavailable) {
		t.Errorf("a second node may restart while the first one is down: %v", err)
	}
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- c.RunNode(ctx, 0) }()
	defer func() { stop(); <-ended }()
	testwait.Eventually(t, func() error { return requestRestart(t, node(1)) })
	if _, err := clienttest.Connect(t, c.Config).KV("secret").Put(t.Context(), "app", client.Bytes([]byte("v"))); err != nil {
		t.Error(err)
	}
}
