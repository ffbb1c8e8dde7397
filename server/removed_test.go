//go:build linux

package server_test

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// forward passes connections on from one address to another until cut is called, which breaks them.
func forward(t *testing.T, from, to string) (cut func()) {
	t.Helper()
	l, err := net.Listen("tcp", from)
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	open := []io.Closer{l}
	keep := func(c io.Closer) {
		mu.Lock()
		defer mu.Unlock()
		if open == nil {
			_ = c.Close()
			return
		}
		open = append(open, c)
	}
	cut = func() {
		mu.Lock()
		defer mu.Unlock()
		for _, c := range open {
			_ = c.Close()
		}
		open = nil
	}
	t.Cleanup(cut)
	go func() {
		for {
			in, err := l.Accept()
			if err != nil {
				return
			}
			keep(in)
			out, err := net.Dial("tcp", to)
			if err != nil {
				_ = in.Close()
				continue
			}
			keep(out)
			for _, pair := range [][2]net.Conn{{in, out}, {out, in}} {
				go func() {
					_, _ = io.Copy(pair[0], pair[1])
					_, _ = pair[0].Close(), pair[1].Close()
				}()
			}
		}
	}()
	return cut
}

// A node that nobody could tell of its removal kept the keys: it was to learn it from how the
// others refuse its connections, and did not recognise the refusal, or opened none, as one without
// a vote has no reason to.
func TestNodeRemovedWhileCutOffForgetsTheKeys(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name  string
		nodes int
		votes bool
	}{{"with a vote", 3, true}, {"without a vote", 4, false}} {
		t.Run(tt.name, func(t *testing.T) {
			nodes := clienttest.Addresses(tt.nodes)
			last := &nodes[tt.nodes-1]
			behind := clienttest.Addresses(1)[0]
			cut := forward(t, last.Listen.Peer, behind.Listen.Peer)
			forward(t, last.Listen.API, behind.Listen.API)
			last.Listen = behind.Listen
			c, err := devcluster.Start(t.Context(), devcluster.Options{Dir: t.TempDir(), Nodes: nodes, Logger: slog.New(slog.NewJSONHandler(t.Output(), nil))})
			if err != nil {
				t.Fatal(err)
			}
			defer c.Stop()
			config := c.Config
			config.Addresses = c.Config.Addresses[tt.nodes-1:]
			alone := clienttest.Connect(t, config)
			config.Addresses = c.Config.Addresses[:tt.nodes-1]
			rest := clienttest.Connect(t, config)
			members, err := rest.Sys().ListMembers(t.Context(), &conclavev1.ListMembersRequest{})
			if err != nil {
				t.Fatal(err)
			}
			m := members.Members[tt.nodes-1]
			if m.Voter != tt.votes {
				t.Fatalf("the vote of %s is %t", m.Id, m.Voter)
			}

			cut()
			if _, err := rest.Sys().RemoveMember(t.Context(), &conclavev1.RemoveMemberRequest{NodeId: m.Id}); err != nil {
				t.Fatal(err)
			}
			testwait.Eventually(t, func() error {
				s, err := alone.Sys().Status(t.Context(), &conclavev1.StatusRequest{})
				if err == nil && !s.Sealed {
					err = errors.New("the removed node still has the keys")
				}
				return err
			})
		})
	}
}

// Each removal was judged by who voted, and those that were leaving still did: so all nodes could
// be removed in a row, and nobody could open the cluster again.
func TestTheLastNodeStays(t *testing.T) {
	t.Parallel()
	c, err := devcluster.Start(t.Context(), devcluster.Options{Dir: t.TempDir(), Nodes: clienttest.Addresses(3), Logger: slog.New(slog.NewJSONHandler(t.Output(), nil))})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Stop()
	sys, removed := clienttest.Connect(t, c.Config).Sys(), 0
	for _, id := range []string{"n3", "n2", "n1"} {
		if _, err := sys.RemoveMember(t.Context(), &conclavev1.RemoveMemberRequest{NodeId: id}); err == nil {
			removed++
		}
	}
	if removed != 2 {
		t.Errorf("%d of 3 nodes were removed", removed)
	}
	testwait.Eventually(t, func() error {
		members, err := sys.ListMembers(t.Context(), &conclavev1.ListMembersRequest{})
		if err == nil && len(members.Members) != 1 {
			err = errors.New("more than one node is left")
		}
		return err
	})
}
