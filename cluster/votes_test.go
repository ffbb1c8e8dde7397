package cluster_test

import (
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/copies"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func expectLeaderAmong(t *testing.T, nodes ...*clustertest.Node) {
	t.Helper()
	testwait.Within(t, 30*time.Second, func() error {
		if !slices.ContainsFunc(nodes, isLeading) {
			return fmt.Errorf("a quorum of %d nodes has no leader", len(nodes))
		}
		return nil
	})
}

// Raft denies its vote to a candidate that is no voter in the receiver's stale configuration.
func TestStaleVoterElectsNewMembers(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		c := clustertest.New(t, 5)
		stale := c.Nodes[4]
		c.Kill(stale)
		var replacements []*clustertest.Node
		for i, old := range c.Nodes[:2] {
			replacements = append(replacements, c.Join(fmt.Sprintf("n%d.1", 6+i)))
			c.Remove(old.ID)
			<-time.After(20 * time.Second)
			c.Kill(old)
		}
		await(t, c, "n3.1", "n4.1", "n5.1", "n6.1", "n7.1")
		c.Write(put("x", "1"))
		c.Kill(c.Nodes[2])
		c.Kill(c.Nodes[3])
		<-time.After(10 * time.Second)
		c.Start(stale)
		expectLeaderAmong(t, stale, replacements[0], replacements[1])
		expect(t, stale, "x", "1")
	})
}

// Only the voter that was losing its vote had the entry. It denied its vote to the shorter logs of
// the others, and Raft did not let it stand for election.
func TestDemotedVoterCompletesItsDemotion(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		var frozen atomic.Bool
		c := clustertest.New(t, 3, func(cfg *cluster.Config) {
			roster := cfg.Roster
			cfg.Roster = func(s *fsm.State) []cluster.Member {
				if frozen.Load() { // an empty roster leaves the configuration as it is
					return nil
				}
				return roster(s)
			}
		})
		c.Join("n4.1")
		<-time.After(5 * time.Second)
		frozen.Store(true)
		<-time.After(time.Second)
		leader, followers := c.Leader(), c.Followers()
		if err := leader.SetVote("n4.1", true); err != nil {
			t.Fatal(err)
		}
		<-time.After(time.Second)
		leaving := followers[0]
		c.Net.Hold(wiretest.Lane{From: leader.ID, To: followers[1].ID})
		c.Net.Hold(wiretest.Lane{From: leader.ID, To: followers[2].ID})
		go func() { _ = leader.SetVote(leaving.ID, false) }()
		<-time.After(500 * time.Millisecond)
		c.Kill(leader)
		if slices.Contains(votersOf(leaving), leaving.ID) || !slices.Contains(votersOf(followers[1]), leaving.ID) {
			t.Fatalf("the voters are %v and %v", votersOf(leaving), votersOf(followers[1]))
		}
		expectLeaderAmong(t, followers[1:]...)
	})
}

// A follower that had accepted a copy rejected the real node, so two running voters elected nobody.
func TestCopyDoesNotDisplaceItsOriginal(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		leader, followers := c.Leader(), c.Followers()
		original, other := followers[0], followers[1]
		backup := c.BackUp(original)
		c.Kill(original)
		c.Write(put("x", "1"))
		c.Net.Cut(leader.ID, original.ID+"@copy3")
		duplicate := c.StartCopy(backup)
		<-time.After(10 * time.Second) // the copy connects to the other follower
		c.Start(original)
		<-time.After(10 * time.Second)
		c.Kill(leader)
		<-time.After(30 * time.Second)
		if original.Leader() == "" {
			t.Fatal("the original has no leader")
		}
		expect(t, original, "x", "1")
		want := []copies.Duplicate{{Member: original.ID, Kept: original.Address, Rejected: duplicate.Address}}
		if got := other.Duplicates(); !slices.Equal(got, want) {
			t.Errorf("the duplicates are %v, not %v", got, want)
		}
		c.Kill(duplicate)
		<-time.After(20 * time.Second)
		if got := other.Duplicates(); len(got) > 0 {
			t.Errorf("the copy has stopped, and the duplicates are %v", got)
		}
	})
}

// While a node was down, a copy of it at another address received the log and voted.
func TestCopyDoesNotReplaceAStoppedNode(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		leader, original := c.Leader(), c.Followers()[0]
		c.Kill(original)
		duplicate := c.StartCopy(c.BackUp(original))
		c.Write(put("x", "1"))
		<-time.After(30 * time.Second)
		if duplicate.Leader() != "" {
			t.Error("the copy follows the leader")
		}
		c.Kill(leader)
		<-time.After(30 * time.Second)
		if duplicate.Leader() != "" {
			t.Error("the copy takes part in an election")
		}
		c.Start(original)
		<-time.After(30 * time.Second)
		expect(t, original, "x", "1")
	})
}
