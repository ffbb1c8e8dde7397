package client_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// blackHole is an address that never responds.
const blackHole = "hole.test:8210"

// listingCluster has three nodes that list the members, and a context with only the first one.
type listingCluster struct {
	*fakeCluster
	nodes      []*fakeNode
	members    atomic.Pointer[[]string] // nil for a release that lists none
	sealed     [3]atomic.Bool
	frozen     [3]atomic.Bool
	leaderless [3]atomic.Bool
	file       string
	dialed     sync.Map
}

func newListingCluster(t *testing.T) *listingCluster {
	c := &listingCluster{fakeCluster: newFakeCluster(t), file: filepath.Join(t.TempDir(), "context.json")}
	for i := range 3 {
		n := c.node(func(ctx context.Context, call call) (any, error) {
			if c.frozen[i].Load() {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			sealed, leaderless := c.sealed[i].Load(), c.leaderless[i].Load()
			if !sealed && !leaderless {
				c.list(ctx)
			}
			switch {
			case call.Method == conclavev1.Sys_Status_FullMethodName:
				return &conclavev1.StatusResponse{Initialized: true, Sealed: sealed, Leaderless: leaderless, NodeId: c.nodes[i].address}, nil
			case sealed:
				return nil, refusal(codes.Unavailable, "sealed", "sealed")
			}
			return object(uint32(i+1), `{}`), nil
		})
		n.watch = func(_ *conclavev1.WatchRequest, s grpc.ServerStreamingServer[conclavev1.WatchEvent]) error {
			for c.list(s.Context()); s.Send(&conclavev1.WatchEvent{Path: n.address, Revision: &conclavev1.Revision{Epoch: 1, Index: 1}}) == nil; {
				select {
				case <-time.After(10 * time.Second):
				case <-s.Context().Done():
				}
			}
			return nil
		}
		c.nodes = append(c.nodes, n)
	}
	c.setMembers(c.nodes[0].address, c.nodes[1].address, c.nodes[2].address)
	c.save(c.nodes[0].address)
	return c
}

func (c *listingCluster) list(ctx context.Context) {
	if members := c.members.Load(); members != nil && len(metadata.ValueFromIncomingContext(ctx, "conclave-list-nodes")) > 0 {
		_ = grpc.SetHeader(ctx, metadata.Pairs("conclave-nodes", strings.Join(*members, ",")))
	}
}

func (c *listingCluster) setMembers(addresses ...string) { c.members.Store(&addresses) }

func (c *listingCluster) save(addresses ...string) {
	c.t.Helper()
	if _, err := client.WriteContext(c.file, client.Config{Addresses: addresses, CA: c.pem(), Token: "t"}); err != nil {
		c.t.Fatal(err)
	}
}

// command returns a new client of the context, as a CLI command has.
func (c *listingCluster) command(changes ...func(*client.Config)) *client.Client {
	c.t.Helper()
	config, err := client.ReadContext(c.file)
	if err != nil {
		c.t.Fatal(err)
	}
	config.FailFast = true
	config.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		if c.dialed.Store(address, true); address == blackHole {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		return c.dial(ctx, address)
	}
	for _, change := range changes {
		change(&config)
	}
	k, err := client.New(config)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { _ = k.Close() })
	return k
}

func asService(config *client.Config) { config.FailFast = false }

// read returns the number of the node that serves a read.
func (c *listingCluster) read(k *client.Client) uint32 {
	c.t.Helper()
	s, err := k.KV("").Get(c.t.Context(), "a")
	if err != nil {
		c.t.Fatal(err)
	}
	return s.Version
}

func (c *listingCluster) readFails(k *client.Client) error {
	c.t.Helper()
	_, err := k.KV("").Get(c.t.Context(), "a")
	if !errors.Is(err, client.ErrUnavailable) {
		c.t.Fatalf("got %v, want ErrUnavailable", err)
	}
	return err
}

func withListingCluster(t *testing.T, test func(*testing.T, *listingCluster)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) { test(t, newListingCluster(t)) })
}

// A context had only the addresses that it was saved with.
func TestContextOutlivesItsNode(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(*listingCluster){
		"stopped": func(c *listingCluster) { c.nodes[0].server.Stop() },
		"removed": func(c *listingCluster) { c.sealed[0].Store(true) },
		"frozen":  func(c *listingCluster) { c.frozen[0].Store(true); c.nodes[0].cutOff.Store(true) },
	} {
		t.Run(name, func(t *testing.T) {
			withListingCluster(t, func(t *testing.T, c *listingCluster) {
				service := c.command(asService)
				c.read(service)
				lose(c)
				c.nodes[1].server.Stop()
				var reported string
				command := c.command(func(config *client.Config) { config.OnFallback = func(address string) { reported = address } })
				if a, b := c.read(command), c.read(service); a != 3 || b != 3 || reported != c.nodes[2].address {
					t.Errorf("the nodes %d and %d responded, and the fallback to %q was reported", a, b, reported)
				}
				if s, err := c.command().Sys().Status(t.Context(), new(conclavev1.StatusRequest)); err != nil || s.Sealed {
					t.Errorf("status: %v, %v", s, err)
				}
			})
		})
	}
}

func TestStreamOpensAtALearnedNode(t *testing.T) {
	withListingCluster(t, func(t *testing.T, c *listingCluster) {
		c.setMembers(c.nodes[0].address, c.nodes[2].address)
		c.read(c.command())
		for i, lose := range []func(){func() { c.sealed[0].Store(true) }, c.nodes[0].server.Stop} {
			lose()
			stream, err := c.command().Sys().RestoreSnapshot(t.Context())
			if err == nil {
				_, err = stream.CloseAndRecv()
			}
			if got := int(c.nodes[2].restores.Load()); err != nil || got != i+1 {
				t.Errorf("the learned node got %d of %d streams: %v", got, i+1, err)
			}
		}
	})
}

// status returns the number of the node whose status the client reports.
func (c *listingCluster) status(k *client.Client) int {
	c.t.Helper()
	s, err := k.Sys().Status(c.t.Context(), new(conclavev1.StatusRequest))
	if err != nil {
		c.t.Fatal(err)
	}
	return 1 + slices.IndexFunc(c.nodes, func(n *fakeNode) bool { return n.address == s.NodeId })
}

func TestStatusPrefersANodeWithALeader(t *testing.T) {
	withListingCluster(t, func(t *testing.T, c *listingCluster) {
		c.read(c.command())
		want := func(node int, when string, changes ...func(*client.Config)) {
			t.Helper()
			if got := c.status(c.command(changes...)); got != node {
				t.Errorf("%s: got the status of node %d, want %d", when, got, node)
			}
		}
		assigned := func(config *client.Config) {
			config.Addresses, config.InOrder = []string{c.nodes[0].address, c.nodes[2].address}, true
		}
		c.leaderless[0].Store(true)
		c.leaderless[1].Store(true)
		want(3, "partitioned")
		want(1, "partitioned, with assigned addresses", assigned)
		c.leaderless[2].Store(true)
		want(1, "no leader anywhere")

		c.sealed[0].Store(true)
		c.sealed[1].Store(true)
		want(3, "only one node is unsealed")
		want(3, "only one node is unsealed, with assigned addresses", assigned)
	})
}

func TestStreamOpensAtANodeWithALeader(t *testing.T) {
	t.Parallel()
	for name, sealed := range map[string]bool{"partitioned": false, "sealed": true} {
		t.Run(name, func(t *testing.T) {
			withListingCluster(t, func(t *testing.T, c *listingCluster) {
				c.read(c.command())
				c.sealed[0].Store(sealed)
				c.leaderless[0].Store(true)
				c.leaderless[1].Store(true)
				const streams = 20 // each client orders the learned nodes at random
				for range streams {
					stream, err := c.command().Sys().RestoreSnapshot(t.Context())
					if err == nil {
						_, err = stream.CloseAndRecv()
					}
					if err != nil {
						t.Fatal(err)
					}
				}
				if got := c.nodes[2].restores.Load(); got != streams {
					t.Errorf("the node with a leader got %d of %d streams", got, streams)
				}
			})
		})
	}
}

func TestConfiguredAddressesComeFirst(t *testing.T) {
	withListingCluster(t, func(t *testing.T, c *listingCluster) {
		c.setMembers(c.nodes[1].address, blackHole) // the first node stands for a load balancer
		service := c.command(asService)
		for range 5 {
			if a, b := c.read(service), c.read(c.command()); a != 1 || b != 1 {
				t.Fatalf("the nodes %d and %d responded", a, b)
			}
			<-time.After(time.Minute)
		}
		c.dialed.Range(func(address, _ any) bool {
			if address != c.nodes[0].address {
				t.Errorf("dialed %s without a failure", address)
			}
			return true
		})
		if got := len(c.nodes[0].seen()); got != 10 {
			t.Errorf("10 reads took %d requests", got)
		}

		c.sealed[0].Store(true)
		if got := c.read(service); got != 2 {
			t.Fatalf("node %d responded during the outage", got)
		}
		c.sealed[0].Store(false)
		<-time.After(time.Minute)
		c.read(service)
		synctest.Wait()
		if got := c.read(service); got != 1 {
			t.Errorf("node %d responded after the outage", got)
		}
	})
}

func TestAssignedAddressesAreExact(t *testing.T) {
	withListingCluster(t, func(_ *testing.T, c *listingCluster) {
		c.read(c.command())
		c.nodes[0].server.Stop()
		_ = c.readFails(c.command(func(config *client.Config) { config.Addresses = slices.Clone(config.Addresses) }))
		_ = c.readFails(c.command(func(config *client.Config) { config.Addresses[0] = "elsewhere.test" }))
	})
}

func TestUnusableLearnedNodesGetNoRequests(t *testing.T) {
	withListingCluster(t, func(t *testing.T, c *listingCluster) {
		other := newLoopbackCluster(t)
		other.listen = c.listen
		foreign := other.node(func(context.Context, call) (any, error) { return object(9, `{}`), nil })
		c.setMembers(foreign.address, blackHole, "https://invalid")
		c.read(c.command())
		c.nodes[0].server.Stop()
		if err := c.readFails(c.command()); !strings.HasPrefix(err.Error(), c.nodes[0].address+" ") {
			t.Errorf("the error is not about the configured address: %v", err)
		}
		if _, dialed := c.dialed.Load(foreign.address); !dialed || len(foreign.seen()) > 0 {
			t.Errorf("the node of another cluster: dialed %v, requests %v", dialed, foreign.seen())
		}
	})
}

func TestRemovedNodesAreForgotten(t *testing.T) {
	withListingCluster(t, func(_ *testing.T, c *listingCluster) {
		c.read(c.command())
		c.setMembers(c.nodes[0].address)
		c.read(c.command())
		c.nodes[0].server.Stop()
		_ = c.readFails(c.command())
	})
}

func TestWatchLearnsNodesThatJoinLater(t *testing.T) {
	withListingCluster(t, func(t *testing.T, c *listingCluster) {
		c.setMembers(c.nodes[0].address)
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		for event, err := range c.command(asService).KV("").Watch(ctx, "a", client.WatchOptions{}) {
			if err != nil {
				t.Fatal(err)
			}
			if event.Path == c.nodes[2].address {
				return
			}
			if event.Path == c.nodes[0].address {
				c.setMembers(c.nodes[0].address, c.nodes[2].address)
				time.AfterFunc(11*time.Minute, c.nodes[0].server.Stop)
			}
		}
		t.Fatal("the watch ended at the first node")
	})
}

func TestClientStopsAskingNodesThatListNothing(t *testing.T) {
	withListingCluster(t, func(t *testing.T, c *listingCluster) {
		c.members.Store(nil)
		service := c.command(asService)
		for range 20 {
			c.read(service)
		}
		if seen := c.nodes[0].seen(); len(seen) != 20 || seen[19].Header["conclave-list-nodes"] != nil {
			t.Errorf("20 reads took %d requests, and the last one has the header %v", len(seen), seen[len(seen)-1].Header)
		}
		c.wantFiles(1)
	})
}

func (c *listingCluster) wantFiles(n int) {
	c.t.Helper()
	if files, err := os.ReadDir(filepath.Dir(c.file)); err != nil || len(files) != n {
		c.t.Errorf("got the files %v, want %d: %v", files, n, err)
	}
}

func TestLearningNeverWritesTheContext(t *testing.T) {
	withListingCluster(t, func(t *testing.T, c *listingCluster) {
		before, _ := os.ReadFile(c.file)
		first, second := c.command(), c.command()
		c.read(c.command())
		if after, err := os.ReadFile(c.file); err != nil || !bytes.Equal(before, after) {
			t.Errorf("the context has changed: %v", err)
		}
		c.wantFiles(2)

		if err := client.RemoveContext(c.file); err != nil {
			t.Fatal(err)
		}
		c.read(first)
		c.wantFiles(0)

		c.save("elsewhere.test")
		c.read(second)
		c.wantFiles(1)
	})
}

func TestLearnedNodesBelongToTheirContext(t *testing.T) {
	withListingCluster(t, func(t *testing.T, c *listingCluster) {
		c.read(c.command())
		c.nodes[0].server.Stop()
		config, err := client.ReadContext(c.file)
		if err != nil {
			t.Fatal(err)
		}
		c.save("elsewhere.test")
		_ = c.readFails(c.command())

		c.save(c.nodes[0].address)
		c.file += "-copy"
		if _, err := client.WriteContext(c.file, config); err != nil {
			t.Fatal(err)
		}
		c.read(c.command())
	})
}

func TestNodesAreRememberedIfTheyCannotBeSaved(t *testing.T) {
	withListingCluster(t, func(t *testing.T, c *listingCluster) {
		if err := os.Mkdir(c.file+".nodes", 0o700); err != nil {
			t.Fatal(err)
		}
		service := c.command(asService)
		c.read(service)
		c.nodes[0].server.Stop()
		c.read(service)
		c.wantFiles(2)
	})
}

func TestRootSavesNoNodesForAnotherUser(t *testing.T) {
	testsize.Heavy(t)
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	withListingCluster(t, func(t *testing.T, c *listingCluster) {
		if err := os.Chown(c.file, 65534, 65534); err != nil {
			t.Fatal(err)
		}
		c.read(c.command())
		c.wantFiles(1)
	})
}
