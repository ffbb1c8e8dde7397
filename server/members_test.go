//go:build linux

package server_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// remembered are the peer addresses in a node's file.
func remembered(t *testing.T, dir string) (peers []string) {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(dir, "node.json"))
	if err != nil {
		t.Fatal(err)
	}
	var file struct{ Members []struct{ Peer string } }
	if err := json.Unmarshal(b, &file); err != nil {
		t.Fatal(err)
	}
	for _, m := range file.Members {
		peers = append(peers, m.Peer)
	}
	slices.Sort(peers)
	return peers
}

// The addresses of a member were those of the day it joined, and the first node never wrote down
// any. So nodes that had moved did not find each other after all had stopped.
func TestMovedNodesFindEachOther(t *testing.T) {
	t.Parallel()
	dir, to := t.TempDir(), clienttest.Addresses(3)
	c, err := devcluster.Start(t.Context(), devcluster.Options{Dir: dir, Nodes: clienttest.Addresses(3), Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Stop()
	config := c.Config
	config.Addresses = nil
	for _, a := range to {
		config.Addresses = append(config.Addresses, a.Listen.API)
	}
	var running sync.WaitGroup
	defer running.Wait()
	run := func(ctx context.Context, i int) {
		name := fmt.Sprintf("n%d", i+1)
		cfg := &server.Config{NodeID: name, DataDir: filepath.Join(dir, name), Advertise: to[i].Host, Listen: &to[i].Listen}
		if err := cfg.Check(); err != nil {
			t.Fatal(err)
		}
		running.Go(func() {
			if err := server.Run(ctx, cfg, slog.New(slog.NewTextHandler(t.Output(), nil))); err != nil {
				t.Error(err)
			}
		})
	}
	together, stop := context.WithCancel(t.Context())
	defer stop()
	for _, i := range []int{1, 2, 0} {
		c.StopNode(i)
		run(together, i)
		approveMove(t, config, c.Config, i, to[i].Listen.Peer)
		alone := config
		alone.Addresses = config.Addresses[i : i+1]
		sys := clienttest.Connect(t, alone).Sys()
		testwait.Eventually(t, func() error {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			r, err := sys.ListMembers(ctx, new(conclavev1.ListMembersRequest))
			if err == nil && r.Members[i].ApiAddress != to[i].Listen.API {
				err = fmt.Errorf("%s is at %s for the others", r.Members[i].Id, r.Members[i].ApiAddress)
			}
			return err
		})
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(config.CA)
	for i, a := range to {
		testwait.Eventually(t, func() error {
			conn, err := tls.Dial("tcp", a.Listen.HTTP, &tls.Config{RootCAs: roots}) // which compares host names
			if err != nil {
				return err
			}
			return conn.Close()
		})
		var others []string
		for j, b := range to {
			if j != i {
				others = append(others, b.Listen.Peer)
			}
		}
		slices.Sort(others)
		testwait.Eventually(t, func() error {
			if got := remembered(t, filepath.Join(dir, fmt.Sprintf("n%d", i+1))); !slices.Equal(got, others) {
				return fmt.Errorf("n%d remembers %v, want %v", i+1, got, others)
			}
			return nil
		})
	}

	stop()
	running.Wait()
	again, end := context.WithCancel(t.Context())
	defer end()
	for i := range to {
		run(again, i)
	}
	k := clienttest.Connect(t, config)
	testwait.Eventually(t, func() error { return open(t, k, c.Shares) })
}

// approveMove requires that a moved node stays sealed, and that its status and the cluster's show
// the command. Then it approves the move.
func approveMove(t *testing.T, after, before client.Config, i int, address string) {
	t.Helper()
	name, others := fmt.Sprintf("n%d", i+1), after
	others.Addresses = slices.Concat(after.Addresses[:i], after.Addresses[i+1:], before.Addresses[:i], before.Addresses[i+1:])
	after.Addresses = after.Addresses[i : i+1]
	moved, cluster := clienttest.Connect(t, after), clienttest.Connect(t, others)
	command := "conclave operator approve-move " + name + " " + address
	testwait.Eventually(t, func() error {
		status, err := moved.Sys().Status(t.Context(), new(conclavev1.StatusRequest))
		if err != nil {
			return err
		}
		if !status.Sealed {
			t.Fatalf("%s is unsealed without approval", name)
		}
		alarms, err := cluster.Call(t.Context(), "read", "sys/alarms", nil)
		if !strings.Contains(fmt.Sprint(status.Alarms), command) || !strings.Contains(string(alarms), command) {
			return fmt.Errorf("%s has the alarms %q, and the cluster %s: %v", name, status.Alarms, alarms, err)
		}
		return nil
	})
	approve := func(address string) error {
		_, err := cluster.Call(t.Context(), "write", "sys/member-moves/"+name, map[string]string{"peer_address": address})
		return err
	}
	for _, wrong := range []string{"no port", after.Addresses[0]} {
		if approve(wrong) == nil {
			t.Fatalf("the move of %s to %q is approved", name, wrong)
		}
	}
	testwait.Eventually(t, func() error { return approve(address) })
}

// open unseals a cluster and uses it.
func open(t *testing.T, k *client.Client, shares [][]byte) error {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	for _, share := range shares {
		if r, err := k.Sys().Unseal(ctx, &conclavev1.UnsealRequest{Share: share}); err != nil {
			return err
		} else if !r.Sealed {
			break
		}
	}
	_, err := k.KV("secret").Put(ctx, "app", client.Bytes([]byte("v")))
	return err
}

// When all nodes have new addresses at once, each knows only where the others were.
func TestAllNodesMoveAtOnce(t *testing.T) {
	t.Parallel()
	o := devcluster.Options{Dir: t.TempDir(), Nodes: clienttest.Addresses(3), Logger: slog.New(slog.DiscardHandler)}
	c, err := devcluster.Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Stop(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	o.Nodes = clienttest.Addresses(3)
	if c, err = devcluster.Start(ctx, o); err != nil {
		t.Fatal(err)
	}
	if err := c.Stop(); err != nil {
		t.Error(err)
	}
}

// Nodes went on to call the address of a member that was removed, which may be somebody else's by
// now.
func TestRemovedMembersAreForgotten(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	c := start(t, dir, 3)
	sys := clienttest.Connect(t, c.Config).Sys()
	expect := func(peers int) {
		t.Helper()
		testwait.Eventually(t, func() error {
			for _, node := range []string{"n1", "n3"} {
				if got := remembered(t, filepath.Join(dir, node)); len(got) != peers {
					return fmt.Errorf("%s remembers %v", node, got)
				}
			}
			return nil
		})
	}
	expect(2)
	if _, err := sys.RemoveMember(t.Context(), &conclavev1.RemoveMemberRequest{NodeId: "n2"}); err != nil {
		t.Fatal(err)
	}
	expect(1)
}
