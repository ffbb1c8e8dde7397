package cluster_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func ageOf(t *testing.T, n *clustertest.Node) time.Duration {
	t.Helper()
	_, _, age, err := n.StaleView()
	if err != nil {
		t.Fatalf("%s: %v", n.ID, err)
	}
	return age
}

// withReplica returns three voters and a replica, all of which know their age.
func withReplica(t *testing.T, options ...func(*cluster.Config)) (c *clustertest.Cluster, replica *clustertest.Node) {
	c = clustertest.New(t, 3, append(options, replicasByName)...)
	replica = c.Join("r1.1")
	<-time.After(3 * time.Second)
	return c, replica
}

func TestIdleNodesStayFresh(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := withReplica(t)
		for range 50 {
			<-time.After(130 * time.Millisecond)
			for _, n := range c.Nodes {
				if age := ageOf(t, n); age > time.Second {
					t.Fatalf("%s is %v old", n.ID, age)
				}
			}
		}
	})
}

// A leader without a majority goes on sending heartbeats until its lease ends, and they reach the
// replica. Neither may count as fresh by them.
func TestLeaderWithoutMajorityRefreshesNobody(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, replica := withReplica(t)
		leader := c.Leader()
		for _, n := range c.Followers() {
			if n != replica {
				c.Pause(n)
			}
		}
		for cut := time.Now(); time.Since(cut) < 5*time.Second; <-time.After(100 * time.Millisecond) {
			for _, n := range []*clustertest.Node{leader, replica} {
				if age := ageOf(t, n); age < time.Since(cut) {
					t.Fatalf("%v after the cut %s is %v old", time.Since(cut), n.ID, age)
				}
			}
		}
		c.Net.Heal()
	})
}

func TestAgeCountsFromWhatIsApplied(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, replica := withReplica(t)
		release := c.Net.Hold(wiretest.Lane{To: replica.ID, Protocol: wire.Messages})
		c.Write(put("x", "new"))
		for range 15 { // more confirmations than a node keeps
			<-time.After(time.Second)
			c.Write(put("x", "newer"))
		}
		if age := ageOf(t, replica); age < 15*time.Second {
			t.Errorf("a replica that has lacked a write for 15s is %v old", age)
		}
		release()
		<-time.After(15 * time.Second)
		if age := ageOf(t, replica); age > time.Second {
			t.Errorf("it is still %v old", age)
		}
	})
}

func TestLateHeartbeatMakesNoNodeFresh(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, replica := withReplica(t)
		const delay = 900 * time.Millisecond
		c.Net.Delay(wiretest.Lane{To: replica.ID}, delay)
		<-time.After(2 * delay)
		for range 50 {
			<-time.After(70 * time.Millisecond)
			if age := ageOf(t, replica); age < delay {
				t.Fatalf("a replica that hears everything %v late is %v old", delay, age)
			}
		}
	})
}

func TestAgeIsUnknownAfterARestart(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, replica := withReplica(t)
		c.Kill(replica)
		resume := c.Pause(replica)
		c.Start(replica)
		<-time.After(3 * time.Second)
		if _, _, age, err := replica.StaleView(); err == nil {
			t.Errorf("a node that has heard nothing since its start is %v old", age)
		}
		resume()
		<-time.After(3 * time.Second)
		ageOf(t, replica)
	})
}

// Go's monotonic clock stands still while a machine is suspended. Tokens must expire all the same.
func TestSuspensionCountsForAgeAndTime(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var suspended atomic.Int64
		c, replica := withReplica(t, func(cfg *cluster.Config) {
			if uptime := cfg.Uptime; isReplica(cfg.ID) {
				cfg.Uptime = func() time.Duration { return uptime() + time.Duration(suspended.Load()) }
			}
		})
		c.Net.Isolate(replica.ID)
		<-time.After(time.Minute)
		suspended.Store(int64(time.Hour))
		_, now, age, err := replica.StaleView()
		if err != nil || age < time.Hour+time.Minute || !near(time.Until(now), time.Hour) {
			t.Errorf("age %v, time ahead by %v: %v", age, time.Until(now), err)
		}
	})
}

// The time to open a stream for the read index followed the distance between the voters, so a
// replica that was much farther away never had one.
func TestDistantReplicaOfNearVotersReads(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, replica := withReplica(t)
		c.Write(put("x", "near"))
		// A stream here opens in one round trip, a real one in three.
		c.Net.Delay(wiretest.Lane{From: replica.ID}, 550*time.Millisecond)
		c.Net.Delay(wiretest.Lane{To: replica.ID}, 550*time.Millisecond)
		expect(t, replica, "x", "near")
	})
}
