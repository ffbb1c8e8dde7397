//go:build linux

package clienttest_test

import (
	"errors"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// The first node to be sealed handed leadership to one that was about to be, so key shares went to
// two leaders.
func TestSealAndUnsealEverywhere(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	nodes := make([]*client.Client, 3)
	for i, address := range cluster.Config.Addresses {
		config := cluster.Config
		config.Addresses = []string{address}
		nodes[i] = clienttest.Connect(t, config)
	}
	if _, err := nodes[0].KV("secret").Put(t.Context(), "app", client.Bytes([]byte("v"))); err != nil {
		t.Fatal(err)
	}
	sealed := func(want bool) {
		t.Helper()
		for _, n := range nodes {
			testwait.Eventually(t, func() error {
				s, err := n.Sys().Status(t.Context(), &conclavev1.StatusRequest{})
				if err == nil && s.Sealed != want {
					err = errors.New("a node has not followed yet")
				}
				return err
			})
		}
	}
	if _, err := nodes[1].Sys().Seal(t.Context(), &conclavev1.SealRequest{}); err != nil {
		t.Fatal(err)
	}
	sealed(true)
	for i, share := range cluster.Shares[2:] { // at another node than the leader
		r, err := nodes[2].Sys().Unseal(t.Context(), &conclavev1.UnsealRequest{Share: share})
		if err != nil || r.Sealed != (i < 2) {
			t.Fatalf("share %d: %v, %v", i+1, r, err)
		}
	}
	sealed(false)
	for _, n := range nodes {
		if s, err := n.KV("secret").Get(t.Context(), "app"); err != nil || string(s.Bytes()) != "v" {
			t.Fatalf("got %v, %v", s, err)
		}
	}
}

// The others closed its connections before it could learn of its removal.
func TestRemovedNodeForgetsTheKeys(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	config := cluster.Config
	config.Addresses = config.Addresses[2:]
	third := clienttest.Connect(t, config)
	config.Addresses = cluster.Config.Addresses[:2]
	if _, err := clienttest.Connect(t, config).Sys().RemoveMember(t.Context(), &conclavev1.RemoveMemberRequest{NodeId: "n3"}); err != nil {
		t.Fatal(err)
	}
	testwait.Eventually(t, func() error {
		s, err := third.Sys().Status(t.Context(), &conclavev1.StatusRequest{})
		if err == nil && !s.Sealed {
			err = errors.New("a removed node still has the keys")
		}
		return err
	})
}
