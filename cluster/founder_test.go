package cluster_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// revertFounder returns a cluster of three whose founder is stopped, and has its disk from before
// the others joined.
func revertFounder(t *testing.T) (c *clustertest.Cluster, founder *clustertest.Node) {
	c = clustertest.New(t, 1, withHold)
	founder = c.Nodes[0]
	c.Write(put("password", "leaked"))
	backup := c.BackUp(founder)
	c.Join("n2.1")
	c.Join("n3.1")
	await(t, c, "n1.1", "n2.1", "n3.1")
	c.Revert(founder, backup)
	c.Write(put("password", "replaced"))
	return c, founder
}

func awaitHold(t *testing.T, nodes ...*clustertest.Node) {
	t.Helper()
	for _, n := range nodes {
		testwait.Within(t, 30*time.Second, func() error {
			if !isHeld(n.FSM.State()) {
				return fmt.Errorf("%s is not on hold", n.ID)
			}
			return nil
		})
	}
}

// The only voter of a log elected itself as it started, before its cluster could reach it.
func TestFounderWithItsFirstDiskCatchesUp(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		c, founder := revertFounder(t)
		c.Net.Delay(wiretest.Lane{}, 20*time.Millisecond)
		c.Start(founder)
		<-time.After(20 * time.Second)
		if hasDivergenceAlarm(founder) {
			t.Fatal("the founder has elected itself")
		}
		expect(t, founder, "password", "replaced")
	})
}

// The founder rejected the leader's entries, but had no address at which to tell it why.
func TestLeaderComparesWithASilentMember(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		c, founder := revertFounder(t)
		for range 2 { // a founder with a higher term would depose the leader, which then compares anyway
			testwait.Eventually(t, func() error {
				_, err := c.Leader().Transfer(t.Context(), "")
				return err
			})
		}
		c.Net.Partition([]string{founder.ID}, []string{"n2.1", "n3.1"})
		c.Start(founder)
		<-time.After(5 * time.Second)
		c.Net.Heal()
		c.Net.Hold(wiretest.Lane{From: founder.ID, Protocol: cluster.ComparisonProtocol, Kind: wiretest.Requests})
		awaitHold(t, c.Nodes...)
	})
}

// Each side took the other for discarded, and both served.
func TestDivergenceWithTwoConfirmationsIsHeldAgain(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		c, founder := revertFounder(t)
		separate := func() { c.Net.Partition([]string{founder.ID}, []string{"n2.1", "n3.1"}) }
		separate()
		c.Start(founder)
		<-time.After(5 * time.Second)
		c.Net.Heal()
		awaitHold(t, c.Nodes...)
		<-time.After(10 * time.Second)
		if others := founder.OtherQuorum(); len(others) == 0 {
			t.Error("the founder does not know of the other quorum")
		}
		separate()
		<-time.After(10 * time.Second)
		for _, n := range c.Nodes {
			if !n.IsLeader() {
				continue
			}
			if _, err := n.Propose(t.Context(), confirmation); err != nil {
				t.Fatal(err)
			}
		}
		<-time.After(5 * time.Second)
		c.Net.Heal()
		<-time.After(30 * time.Second)
		if !isHeld(founder.FSM.State()) && !isHeld(c.Nodes[1].FSM.State()) {
			t.Error("both histories serve clients")
		}
	})
}
