package cluster_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// distant is a network on which a new stream takes three round trips, as one of TCP and mutual TLS
// does whose ends then greet each other. The network in memory counts one of them.
type distant struct {
	cluster.Network
	trip time.Duration
}

func (d distant) Dial(ctx context.Context, peer, protocol string) (net.Conn, error) {
	c, err := d.Network.Dial(ctx, peer, protocol)
	if err != nil {
		return nil, err
	}
	select {
	case <-time.After(2 * d.trip):
		return c, nil
	case <-ctx.Done():
		_ = c.Close()
		return nil, ctx.Err()
	}
}

// atDistances runs a test with three nodes at each distance. All time is virtual, that of the
// nodes, the links and the test itself; only the disks are real, and take none of it.
func atDistances(t *testing.T, test func(t *testing.T, c *clustertest.Cluster, trip time.Duration)) {
	for _, ms := range []time.Duration{0, 50, 100, 150, 300, 500} {
		trip := ms * time.Millisecond
		t.Run(trip.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(cfg *cluster.Config) { cfg.Network = distant{cfg.Network, trip} })
				c.Net.Delay(wiretest.Lane{}, trip/2)
				<-time.After(20 * time.Second)
				test(t, c, trip)
			})
		})
	}
}

// recovery returns how long it takes until one of the nodes takes a write and all of them answer
// reads.
func recovery(t *testing.T, nodes []*clustertest.Node) time.Duration {
	t.Helper()
	began := time.Now()
	var clients sync.WaitGroup
	clients.Go(func() {
		testwait.Eventually(t, func() (err error) {
			for _, n := range nodes {
				if _, err = n.Propose(t.Context(), put("x", "1")); err == nil {
					break
				}
			}
			return err
		})
	})
	for _, n := range nodes {
		clients.Go(func() { testwait.Eventually(t, func() error { _, err := get(t, n, "x"); return err }) })
	}
	clients.Wait()
	return time.Since(began)
}

// A new stream between members had a second, and needs three round trips: from 334 ms on a new
// leader reached nobody.
func TestDistantSitesOutliveTheirLeader(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	atDistances(t, func(t *testing.T, c *clustertest.Cluster, trip time.Duration) {
		for range 3 {
			old, rest := c.Leader(), c.Followers()
			c.Kill(old)
			took := recovery(t, rest)
			t.Logf("no service for %v", took)
			if took > 3*time.Second+10*trip {
				t.Errorf("no service for %v after %s was killed", took, old.ID)
			}
			c.Start(old)
			<-time.After(20 * time.Second)
		}
	})
}

// The election timeout was 1 s whatever the distance, so links that stalled for a moment cost an
// election.
func TestShortStallsCostNoElection(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	atDistances(t, func(t *testing.T, c *clustertest.Cluster, _ time.Duration) {
		term := c.Leader().Term()
		for i := range 10 {
			release := c.Net.Hold(wiretest.Lane{})
			<-time.After(time.Second)
			release()
			<-time.After(5*time.Second + time.Duration(i)*37*time.Millisecond) // Raft is in the middle of something else each time
		}
		if now := c.Leader().Term(); now != term {
			t.Errorf("ten stalls cost %d elections", now-term)
		}
	})
}

// Each step of a hand-over opened a new stream, which made it twice as long.
func TestDistantSitesHandOver(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	atDistances(t, func(t *testing.T, c *clustertest.Cluster, trip time.Duration) {
		for range 3 {
			old, began := c.Leader(), time.Now()
			if to, err := old.Transfer(t.Context(), ""); err != nil || to == old.ID {
				t.Errorf("%s hands over to %q: %v", old.ID, to, err)
			}
			recovery(t, c.Nodes)
			took := time.Since(began)
			t.Logf("no service for %v", took)
			if took > 500*time.Millisecond+8*trip {
				t.Errorf("no service for %v when %s has handed over", took, old.ID)
			}
			<-time.After(5 * time.Second)
		}
	})
}

// Nothing said that the links were too slow.
func TestSlowLinksRaiseAnAlarm(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const trip = 2 * time.Second
		c := clustertest.New(t, 3, func(cfg *cluster.Config) { cfg.Network = distant{cfg.Network, trip} })
		leader := c.Leader()
		c.Net.Delay(wiretest.Lane{}, trip/5)
		<-time.After(20 * time.Second)
		if alarms := strings.Join(leader.Alarms(), "\n"); !strings.Contains(alarms, "set election_timeout to 3s on all nodes") {
			t.Errorf("a round trip takes 0.8 s; alarms: %q", alarms)
		}
		// Too slow for any leader.
		c.Net.Delay(wiretest.Lane{}, trip/2-trip/5)
		c.Kill(leader)
		testwait.Eventually(t, func() error {
			for _, n := range c.Nodes {
				if strings.Contains(strings.Join(n.Alarms(), "\n"), "this node has no leader; a quorum of nodes") {
					return nil
				}
			}
			return errors.New("no alarm")
		})
	})
}

// One member that answered slowly, such as one on a busy machine, made all others wait as if
// everybody was so far away.
func TestOneSlowMemberIsNoDistance(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 5)
		old, rest := c.Leader(), c.Followers()
		c.Net.Delay(wiretest.Lane{From: rest[0].ID}, 1600*time.Millisecond)
		<-time.After(20 * time.Second)
		c.Kill(old)
		if took := recovery(t, rest); took > 15*time.Second {
			t.Errorf("no service for %v", took)
		}
	})
}

// Voters stood for election in the order of their names. When a site fell silent, those in it had
// turns for nothing, and the one whose turn it was could lack the last entry and be refused: then
// nobody stood again for an election timeout or two.
func TestDistantSitesOutliveASilentSite(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const trip = 80 * time.Millisecond
		c := clustertest.New(t, 5, func(cfg *cluster.Config) { cfg.Network = distant{cfg.Network, trip} })
		c.Net.Delay(wiretest.Lane{}, trip/2)
		<-time.After(20 * time.Second)
		old, rest := c.Leader(), c.Followers()
		neighbour, rest := rest[0], rest[1:]
		defer c.Net.Hold(wiretest.Lane{From: old.ID, To: rest[2].ID})()
		c.Write(put("last", "entry"))
		for _, n := range []*clustertest.Node{old, neighbour} {
			defer c.Net.Hold(wiretest.Lane{From: n.ID})()
			defer c.Net.Hold(wiretest.Lane{To: n.ID})()
		}
		took := recovery(t, rest)
		t.Logf("no service for %v", took)
		if took > 4500*time.Millisecond {
			t.Errorf("no service for %v", took)
		}
	})
}

// A follower waited for the answer of a silent leader until its question timed out, although it
// knew the successor by then.
func TestReadsMoveToTheNewLeaderAtOnce(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		old, next, reader := c.Leader(), c.Followers()[0], c.Followers()[1]
		recovery(t, c.Nodes)
		<-time.After(5 * time.Second)
		defer c.Net.Hold(wiretest.Lane{From: old.ID, To: reader.ID})()
		began := time.Now()
		var handOver sync.WaitGroup
		defer handOver.Wait()
		handOver.Go(func() { _, _ = old.Transfer(t.Context(), next.ID) })
		if _, err := get(t, reader, "x"); err != nil || time.Since(began) > 750*time.Millisecond {
			t.Errorf("a read takes %v: %v", time.Since(began), err)
		}
	})
}

// One answer that had waited out a stall counted as distance, and a new leader kept that figure for
// 15 s. When it fell silent meanwhile, the turns of the candidates took seconds.
func TestStallIsNoDistance(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const trip = 80 * time.Millisecond
		c := clustertest.New(t, 3, func(cfg *cluster.Config) { cfg.Network = distant{cfg.Network, trip} })
		c.Net.Delay(wiretest.Lane{}, trip/2)
		<-time.After(20 * time.Second)
		if _, err := c.Leader().Transfer(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		recovery(t, c.Nodes)
		old, rest := c.Leader(), c.Followers()
		for range 3 {
			release := c.Net.Hold(wiretest.Lane{From: rest[0].ID})
			<-time.After(time.Second)
			release()
			<-time.After(500 * time.Millisecond)
		}
		defer c.Net.Hold(wiretest.Lane{From: old.ID})()
		defer c.Net.Hold(wiretest.Lane{To: old.ID})()
		took := recovery(t, rest)
		t.Logf("no service for %v", took)
		if took > 4*time.Second {
			t.Errorf("no service for %v", took)
		}
	})
}
