//go:build linux

package server_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// gossipKey is what the disk of a node has.
func gossipKey(t *testing.T, dir, node string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, node, "node.json"))
	if err != nil {
		t.Fatal(err)
	}
	var disk struct {
		Key []byte `json:"gossip_key"`
	}
	if err := json.Unmarshal(b, &disk); err != nil || len(disk.Key) != 32 {
		t.Fatalf("%s has no key of the gossip: %v", node, err)
	}
	return disk.Key
}

// A removed node keeps its disk, and with it the key of the gossip. So the others change theirs,
// and who was down does so when it is back.
func TestRemovalChangesTheKeyOfTheGossip(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := start(t, dir, 5)
	old := gossipKey(t, dir, "n1")
	c.StopNode(4)
	k := clienttest.Connect(t, c.Config)
	if _, err := k.Sys().RemoveMember(t.Context(), &conclavev1.RemoveMemberRequest{NodeId: "n3"}); err != nil {
		t.Fatal(err)
	}
	changed := func(node string) {
		t.Helper()
		testwait.Eventually(t, func() error {
			if bytes.Equal(gossipKey(t, dir, node), old) {
				return errors.New(node + " keeps the old key")
			}
			return nil
		})
	}
	changed("n1")
	changed("n2")
	ctx, end := context.WithCancel(t.Context())
	done := make(chan error)
	go func() { done <- c.RunNode(ctx, 4) }()
	changed("n5")
	end()
	if err := <-done; err != nil {
		t.Error(err)
	}
	if !bytes.Equal(gossipKey(t, dir, "n1"), gossipKey(t, dir, "n5")) || !bytes.Equal(gossipKey(t, dir, "n3"), old) {
		t.Error("the members have different keys, or the removed one has theirs")
	}
}

// A node ended when its gossip could not listen, though that is a hint only.
func TestNodeGoesOnWithoutGossip(t *testing.T) {
	t.Parallel()
	at := clienttest.Addresses(1)
	taken, err := net.Listen("tcp", at[0].Listen.Gossip)
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c, err := devcluster.Start(ctx, devcluster.Options{Dir: t.TempDir(), Nodes: at, Logger: slog.New(slog.NewJSONHandler(t.Output(), nil))})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Stop()
	sys := clienttest.Connect(t, c.Config).Sys()
	alarmed := func(want bool) {
		t.Helper()
		testwait.Eventually(t, func() error {
			r, err := sys.Status(ctx, new(conclavev1.StatusRequest))
			if err != nil {
				return err
			}
			if got := slices.ContainsFunc(r.Alarms, func(a string) bool { return strings.Contains(a, "gossip") }); got != want {
				return fmt.Errorf("the alarms are %q", r.Alarms)
			}
			return nil
		})
	}
	alarmed(true)
	if err := taken.Close(); err != nil {
		t.Fatal(err)
	}
	alarmed(false)
}
