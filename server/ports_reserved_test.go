//go:build linux

package server_test

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// "conclave dev" closed the ports that it had chosen, and another program could take one before the
// node opened it.
func TestReservedPortsStayTaken(t *testing.T) {
	t.Parallel()
	at := clienttest.Addresses(1)[0]
	taken, err := net.ListenPacket("udp", at.Listen.Gossip)
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	l := at.Listen
	release, err := (&server.Config{Listen: &l}).ReservePorts()
	if err != nil {
		t.Fatal(err)
	}
	defer release()
	if l.API != at.Listen.API || l.Gossip == at.Listen.Gossip {
		t.Errorf("got %+v, want another port only for gossip", l)
	}
	for _, address := range []string{l.HTTP, l.API, l.Peer, l.Gossip, l.Telemetry} {
		if _, err := net.Listen("tcp", address); !errors.Is(err, syscall.EADDRINUSE) {
			t.Errorf("%s: %v", address, err)
		}
	}
	if _, err := net.ListenPacket("udp", l.Gossip); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("the UDP port of gossip: %v", err)
	}

	// Other nodes gossip to one that has not joined, which must not block the release.
	early, err := net.Dial("tcp", l.Gossip)
	if err != nil {
		t.Fatal(err)
	}
	defer early.Close()
}

// After the restart, another cluster has all former ports, so the nodes need gossip to meet.
func TestClustersThatWantTheSamePorts(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	nodes := clienttest.Addresses(3)
	start := func(dir string) *devcluster.Cluster {
		c, err := devcluster.Start(ctx, devcluster.Options{Dir: dir, Nodes: nodes, FreePorts: true, Logger: slog.New(slog.NewJSONHandler(t.Output(), nil))})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Stop() })
		return c
	}
	dir := t.TempDir()
	first := start(dir)
	if err := first.Stop(); err != nil {
		t.Fatal(err)
	}
	second := start(t.TempDir())
	if again := start(dir); slices.Equal(again.Config.Addresses, second.Config.Addresses) {
		t.Errorf("both clusters are at %q", again.Config.Addresses)
	}
}
