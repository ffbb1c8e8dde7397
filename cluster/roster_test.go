package cluster_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// await waits until the leader counts the voters that are named.
func await(t *testing.T, c *clustertest.Cluster, want ...string) {
	t.Helper()
	testwait.Eventually(t, func() error {
		var got []string
		for _, s := range c.Leader().Servers() {
			if s.Voter {
				got = append(got, s.ID)
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			return fmt.Errorf("the voters are %v, not %v", got, want)
		}
		return nil
	})
}

func TestRaftFollowsTheRoster(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		c.Write(put("x", "1"))
		c.Join("n4.1")
		<-time.After(5 * time.Second)
		await(t, c, "n1.1", "n2.1", "n3.1") // a fourth voter would be of no use
		expect(t, c.Nodes[3], "x", "1")
		c.Join("n5.1")
		await(t, c, "n1.1", "n2.1", "n3.1", "n4.1", "n5.1")

		// The leader goes, and hands over first.
		old := c.Leader()
		c.Remove(old.ID)
		testwait.Eventually(t, func() error {
			if s := fmt.Sprint(c.Leader().Servers()); strings.Contains(s, old.ID) {
				return fmt.Errorf("%s is still a member: %s", old.ID, s)
			}
			return nil
		})
		c.Kill(old)
		c.Write(put("x", "2"))
		for _, n := range c.Followers() {
			expect(t, n, "x", "2")
		}
	})
}

func TestLostNodeIsReplaced(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		lost, other := c.Followers()[0], c.Followers()[1]
		c.Kill(lost)
		<-time.After(5 * time.Second)

		// The wrong one is removed: without it the leader would be alone among two, for good.
		c.Remove(other.ID)
		testwait.Eventually(t, func() error {
			if a := fmt.Sprint(c.Leader().Alarms()); !strings.Contains(a, strings.TrimSuffix(other.ID, ".1")+" cannot leave") {
				return fmt.Errorf("alarms: %s", a)
			}
			return nil
		})
		c.Write(put("x", "1"))
		c.Admit(other.ID)

		c.Remove(lost.ID)
		n := c.Join(strings.Replace(lost.ID, ".1", ".2", 1))
		testwait.Eventually(t, func() error {
			if s := fmt.Sprint(c.Leader().Servers()); !strings.Contains(s, "{"+n.ID+" true") || strings.Contains(s, lost.ID) {
				return fmt.Errorf("members: %s", s)
			}
			return nil
		})
		expect(t, n, "x", "1")
	})
}

// The last report of a voter that had just stopped still counted. So the leader removed the other
// voter, and was left with a configuration that had no quorum.
func TestRemovalRightAfterAVoterIsLost(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		leader, other, lost := c.Leader(), c.Followers()[0], c.Followers()[1]
		c.Net.Hold(wiretest.Lane{From: lost.ID})
		c.Remove(other.ID)
		<-time.After(30 * time.Second)
		c.Write(put("x", "1"))
		await(t, c, "n1.1", "n2.1", "n3.1")

		// The alarm advises to remove the unreachable voter. The other removal must not block that.
		c.Remove(lost.ID)
		await(t, c, leader.ID)
		c.Write(put("x", "2"))
	})
}

// Two removed voters handed the leadership to each other about 50 times a second. That deleted the
// milestones by which histories are compared.
func TestRemovedVotersDoNotResignToEachOther(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		leader, other, lost := c.Leader(), c.Followers()[0], c.Followers()[1]
		c.Net.Delay(wiretest.Lane{}, 2*time.Millisecond) // or endless transfers would stop virtual time
		c.Kill(lost)
		<-time.After(10 * time.Second)
		term := leader.Term()
		c.Write(fsm.Txn{Changes: append(clustertest.Removal(leader.ID), clustertest.Removal(other.ID)...)})
		<-time.After(3 * time.Second)
		if elections := leader.Term() - term; elections > 0 {
			t.Fatalf("%d elections, although no voter that stays can lead", elections)
		}
		c.Start(lost)
		await(t, c, lost.ID)
	})
}
