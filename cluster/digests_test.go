package cluster_test

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// corrupt makes a node apply another entry than the others.
func corrupt(t *testing.T, n *clustertest.Node, value string) {
	t.Helper()
	entry, err := fsm.Encode([]fsm.Txn{put("corrupt", value)})
	if err != nil {
		t.Fatal(err)
	}
	n.FSM.Apply(&raft.Log{Index: n.FSM.State().Index() + 1, Type: raft.LogCommand, Data: entry})
}

// write fills the log up to the next checkpoint.
func toCheckpoint(t *testing.T, n *clustertest.Node) {
	t.Helper()
	for range 1024 {
		if _, err := n.Propose(t.Context(), put("x", "1")); err != nil {
			t.Fatal(err)
		}
	}
}

func refuses(n *clustertest.Node) error {
	if err := n.Serving(); !fault.Is(err, fault.Unavailable) {
		return fmt.Errorf("%s still serves", n.ID)
	}
	return nil
}

func TestStatesThatDifferAreNotServed(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		leader, odd, third := c.Leader(), c.Followers()[0], c.Followers()[1]
		c.Write(put("x", "0"))
		synctest.Wait()
		corrupt(t, odd, "a")
		toCheckpoint(t, leader)
		testwait.Eventually(t, func() error { return refuses(odd) })
		if _, err := get(t, odd, "x"); !fault.Is(err, fault.Unavailable) {
			t.Errorf("%s answers: %v", odd.ID, err)
		}
		expect(t, leader, "x", "1")
		expect(t, third, "x", "1")

		// It votes on: without it there would be no leader now.
		c.Kill(leader)
		testwait.Eventually(t, func() error {
			if !third.IsLeader() {
				return errors.New("no leader")
			}
			return third.Serving()
		})
		c.Start(leader)
		expect(t, leader, "x", "1")
		synctest.Wait()

		// Three states, none with a majority.
		corrupt(t, leader, "b")
		toCheckpoint(t, third)
		for _, n := range c.Nodes {
			testwait.Eventually(t, func() error { return refuses(n) })
		}
	})
}

// Members that were restored from a newer snapshot have no digest for a checkpoint. A leader that
// had begun with it waited for them for the whole term, and compared nothing.
func TestStatesAreComparedAfterSnapshots(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		leader, rest := c.Leader(), c.Followers()
		toCheckpoint(t, leader)
		synctest.Wait()
		for _, n := range rest {
			if err := n.Snapshot(); err != nil {
				t.Fatal(err)
			}
			c.Stop(n)
			c.Start(n)
			expect(t, n, "x", "1")
		}
		if _, err := leader.Transfer(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		testwait.Eventually(t, func() error { _, err := c.Leader().Transfer(t.Context(), leader.ID); return err })
		<-time.After(time.Second)
		toCheckpoint(t, leader)
		<-time.After(10 * time.Second)
		corrupt(t, rest[0], "a")
		toCheckpoint(t, leader)
		testwait.Eventually(t, func() error { return refuses(rest[0]) })
	})
}
