package cluster_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// walls are the clocks of the machines, by how much they are wrong.
type walls map[string]*atomic.Int64

func (w walls) option(cfg *cluster.Config) {
	off := w[cfg.ID]
	if off == nil {
		off = new(atomic.Int64)
		w[cfg.ID] = off
	}
	cfg.Wall = func() time.Time { return time.Now().Add(time.Duration(off.Load())) }
}

func (w walls) set(off time.Duration, nodes ...*clustertest.Node) {
	for _, n := range nodes {
		w[n.ID].Store(int64(off))
	}
}

// wrong returns how far the time that a node judges by is from the truth.
func wrong(t *testing.T, n *clustertest.Node) time.Duration {
	t.Helper()
	_, now, err := n.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return time.Until(now)
}

func near(a, b time.Duration) bool { return (a - b).Abs() < 100*time.Millisecond }

// The verdict on a leader's clock ends with its term, or that node could never lead again.
func TestOneWrongClockChangesNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := walls{}
		c := clustertest.New(t, 3, w.option)
		old := c.Leader()
		w.set(time.Hour, old)
		testwait.Eventually(t, func() error {
			if c.Leader() == old {
				return fmt.Errorf("%s leads with a wrong clock", old.ID)
			}
			return nil
		})
		<-time.After(time.Minute)
		for _, n := range c.Nodes {
			if off := wrong(t, n); !near(off, 0) {
				t.Errorf("the time of %s is %v off", n.ID, off)
			}
		}
		if alarms := strings.Join(c.Leader().Alarms(), "\n"); !strings.Contains(alarms, "the clock of "+strings.TrimSuffix(old.ID, ".1")+" is off by 1h0m0s") {
			t.Errorf("alarms: %q", alarms)
		}
		w.set(0, old)
		<-time.After(time.Second)
		if _, err := c.Leader().Transfer(t.Context(), old.ID); err != nil {
			t.Errorf("%s cannot lead with a right clock: %v", old.ID, err)
		}
	})
}

func TestTimeJumpsOnlyAheadAndWithAMajority(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := walls{}
		c := clustertest.New(t, 3, w.option)
		w.set(time.Hour, c.Nodes...) // as if all had been suspended
		<-time.After(2 * time.Second)
		if off := wrong(t, c.Nodes[1]); !near(off, 0) {
			t.Errorf("the time jumped by %v at once", off)
		}
		<-time.After(5 * time.Second)
		for _, n := range c.Nodes {
			if off := wrong(t, n); !near(off, time.Hour) {
				t.Errorf("the time of %s is %v ahead, not an hour", n.ID, off)
			}
		}
		w.set(0, c.Nodes...)
		<-time.After(1000 * time.Second)
		for _, n := range c.Nodes {
			if off := wrong(t, n); !near(off, time.Hour-500*time.Millisecond) {
				t.Errorf("after 1,000 s the time of %s is %v ahead, not half a second less than an hour", n.ID, off)
			}
		}
		if alarms := strings.Join(c.Leader().Alarms(), "\n"); !strings.Contains(alarms, "ahead of the node clocks") {
			t.Errorf("alarms: %q", alarms)
		}
		// A new leader goes on from there, and so does a cluster of which one node stayed up.
		for range 3 {
			c.Kill(c.Leader())
			if off := wrong(t, c.Leader()); off < time.Hour-time.Second {
				t.Fatalf("the time went back to %v ahead", off)
			}
			for _, n := range c.Nodes {
				c.Start(n)
			}
			<-time.After(3 * time.Second)
		}
	})
}

// The alarm was the leader's, and a leader that does not know the time is not yet known as one.
func TestTimeNeedsAMajorityToBegin(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := walls{}
		c := clustertest.New(t, 3, w.option)
		for _, n := range c.Nodes {
			c.Kill(n)
		}
		w.set(time.Hour, c.Nodes[0])
		c.Start(c.Nodes[0])
		c.Start(c.Nodes[1])
		testwait.Eventually(t, func() error {
			if alarms := fmt.Sprint(c.Nodes[0].Alarms(), c.Nodes[1].Alarms()); !strings.Contains(alarms, "cluster time cannot be determined") {
				return fmt.Errorf("nobody says why the cluster does not serve: %s", alarms)
			}
			return nil
		})
		if _, _, err := c.Nodes[1].View(t.Context()); err == nil {
			t.Error("two clocks that differ by an hour agreed on a time")
		}
		c.Start(c.Nodes[2])
		if off := wrong(t, c.Leader()); !near(off, 0) {
			t.Errorf("the time is %v off", off)
		}
	})
}

// While one voter was down, the earlier of the two other clocks counted as right, and the alarm
// advised to set the time back to it.
func TestOneClockIsNoReasonToSetTheTimeBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := walls{}
		c := clustertest.New(t, 3, w.option)
		followers := c.Followers()
		c.Kill(followers[0])
		w.set(-2*time.Hour, followers[1])
		<-time.After(10 * time.Second)
		leader := c.Leader()
		if ahead := leader.Ahead(); !near(ahead, 0) {
			t.Errorf("the time counts as %v ahead", ahead)
		}
		if alarms := strings.Join(leader.Alarms(), "\n"); strings.Contains(alarms, "set-time-back") {
			t.Errorf("alarms: %q", alarms)
		}
	})
}

// A node that had just started, and led before it had applied the order that set the time back, set
// it back twice.
func TestTimeIsSetBackOnceByALeaderThatHasJustStarted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := walls{}
		c := clustertest.New(t, 3, w.option, setBack)
		w.set(2*time.Hour, c.Nodes...)
		<-time.After(20 * time.Second)
		w.set(0, c.Nodes...)
		<-time.After(5 * time.Second)
		leader, followers := c.Leader(), c.Followers()
		resume := c.Pause(followers[0]) // which cannot lead without the order, but knows the time
		c.Write(put("time", leader.Ahead().Truncate(time.Second).String()))
		c.Kill(followers[1])
		c.Kill(leader)
		resume()
		c.Start(leader)
		if off := wrong(t, c.Leader()); off.Abs() > time.Second {
			t.Errorf("the time is %v ahead", off)
		}
	})
}

// setBack reads how far the tests have set the time back.
func setBack(cfg *cluster.Config) {
	cfg.SetBack = func(s *fsm.State) time.Duration {
		r, _ := s.Get(fsm.Open("time"))
		by, _ := time.ParseDuration(string(r.Value))
		return by
	}
}

// Machines that booted with clocks two hours ahead left the cluster with that time for 167 days,
// through restarts of all nodes one after the other.
func TestTimeIsSetBackByAnOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := walls{}
		c := clustertest.New(t, 3, w.option, setBack)
		right := func(when string) {
			t.Helper()
			for _, n := range c.Nodes {
				if off := wrong(t, n); off.Abs() > time.Second {
					t.Errorf("%s the time of %s is %v ahead", when, n.ID, off)
				}
			}
		}
		restart := func() {
			for _, n := range c.Nodes {
				c.Kill(n)
			}
			for _, n := range c.Nodes {
				c.Start(n)
			}
		}
		w.set(2*time.Hour, c.Nodes...)
		restart()
		c.Leader()
		<-time.After(20 * time.Second)
		w.set(0, c.Nodes...)
		<-time.After(10 * time.Second)
		leader := c.Leader()
		if alarms := strings.Join(leader.Alarms(), "\n"); !strings.Contains(alarms, "conclave operator set-time-back") {
			t.Errorf("alarms: %q", alarms)
		}
		by := leader.Ahead().Truncate(time.Second)
		c.Write(put("time", by.String()))
		right("after the order")
		<-time.After(time.Minute)
		right("a minute later")
		if _, err := c.Leader().Transfer(t.Context(), ""); err != nil {
			t.Error(err)
		}
		right("with another leader")
		for _, n := range c.Nodes {
			c.Stop(n)
			c.Start(n)
			<-time.After(10 * time.Second)
		}
		right("after a restart of each node")
		restart()
		right("after a restart of all at once")
		if alarms := c.Leader().Alarms(); len(alarms) > 0 {
			t.Errorf("alarms: %q", alarms)
		}
	})
}
