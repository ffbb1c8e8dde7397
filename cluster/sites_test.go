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
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// spread is a cluster whose nodes are in the datacenter that their first letter names. The founder
// is n1.
type spread struct {
	*clustertest.Cluster
	t      *testing.T
	sealed atomic.Value // the first letter of the nodes that are
}

func newSpread(t *testing.T, others ...string) *spread {
	s := &spread{t: t}
	s.Cluster = clustertest.New(t, 1, func(cfg *cluster.Config) {
		roster, id := cfg.Roster, cfg.ID
		cfg.Ready = func() bool { return s.sealed.Load() != id[:1] }
		cfg.Roster = func(state *fsm.State) []cluster.Member {
			members := roster(state)
			preferred, _ := state.Get(fsm.Open("preferred"))
			for i := range members {
				m := &members[i]
				m.Datacenter, m.Preferred = m.ID[:1], m.ID[:1] == string(preferred.Value)
			}
			return members
		}
	})
	for _, name := range others {
		s.Join(name + ".1")
	}
	return s
}

func (s *spread) node(name string) *clustertest.Node {
	for _, n := range s.Nodes {
		if n.ID == name+".1" {
			return n
		}
	}
	s.t.Fatalf("there is no node %s", name)
	return nil
}

func (s *spread) prefer(datacenter string) {
	s.Write(fsm.Txn{Changes: []fsm.Change{{Name: fsm.Open("preferred"), Value: []byte(datacenter)}}})
}

func (s *spread) awaitLeaderIn(datacenter string) {
	s.t.Helper()
	testwait.Within(s.t, 10*time.Minute, func() error {
		if id := s.Leader().ID; id[:1] != datacenter {
			return fmt.Errorf("%s leads", id)
		}
		return nil
	})
}

func (s *spread) awaitAlarm(text string, want bool) {
	s.t.Helper()
	testwait.Within(s.t, 2*time.Minute, func() error {
		if a := fmt.Sprint(s.Leader().Alarms()); strings.Contains(a, text) != want {
			return fmt.Errorf("alarms: %s", a)
		}
		return nil
	})
}

func TestVotersAreSpreadAndReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSpread(t, "n2", "n3", "b1", "b2")
		await(t, s.Cluster, "b1.1", "b2.1", "n1.1", "n2.1", "n3.1")
		s.Join("c1.1")
		await(t, s.Cluster, "b1.1", "b2.1", "c1.1", "n1.1", "n2.1")

		// A restart costs no vote, a loss does.
		s.Kill(s.node("n2"))
		<-time.After(25 * time.Second)
		s.Start(s.node("n2"))
		<-time.After(15 * time.Second)
		await(t, s.Cluster, "b1.1", "b2.1", "c1.1", "n1.1", "n2.1")
		s.Kill(s.node("n2"))
		await(t, s.Cluster, "b1.1", "b2.1", "c1.1", "n1.1", "n3.1")
		s.Start(s.node("n2"))

		// A site is lost with the leader, and the others tell that they depend on each other now.
		s.Write(put("x", "1"))
		for _, name := range []string{"n3", "n2", "n1"} {
			s.Kill(s.node(name))
		}
		s.Write(put("x", "2"))
		s.awaitAlarm("the loss of b or c would stop the cluster", true)
		for _, n := range s.Nodes {
			s.Start(n)
		}
		s.awaitAlarm("would stop", false)
		<-time.After(30 * time.Second)
		await(t, s.Cluster, "b1.1", "b2.1", "c1.1", "n1.1", "n3.1") // n2 has returned twice, and has changed nothing
		expect(t, s.node("n2"), "x", "2")
	})
}

// A sealed voter answers, and so counted as healthy for ever.
func TestSealedVoterIsReplaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSpread(t, "b1", "c1")
		await(t, s.Cluster, "b1.1", "c1.1", "n1.1")
		s.Join("d1.1")
		s.sealed.Store("c")
		await(t, s.Cluster, "b1.1", "d1.1", "n1.1")
	})
}

func TestStandbyThatKeepsFailingGetsNoVote(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSpread(t, "b1", "c1")
		await(t, s.Cluster, "b1.1", "c1.1", "n1.1")
		standby := s.Join("c2.1")
		s.Kill(s.node("c1"))
		for range 6 {
			<-time.After(7 * time.Second)
			s.Kill(standby)
			<-time.After(time.Second)
			await(t, s.Cluster, "b1.1", "c1.1", "n1.1")
			s.Start(standby)
		}
		await(t, s.Cluster, "b1.1", "c2.1", "n1.1")
	})
}

func TestLeaderMovesToThePreferredDatacenter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSpread(t, "n2", "b1", "b2", "c1")
		await(t, s.Cluster, "b1.1", "b2.1", "c1.1", "n1.1", "n2.1")
		for _, far := range []string{"b1.1", "b2.1"} {
			s.Net.Delay(wiretest.Lane{To: far}, 40*time.Millisecond)
		}

		// Not to a sealed node.
		s.sealed.Store("b")
		<-time.After(time.Second)
		term := s.Leader().Term()
		s.prefer("b")
		s.awaitAlarm("not in the preferred datacenter", true)
		if s.Leader().Term() != term {
			t.Error("leadership has moved to a sealed node")
		}
		s.sealed.Store("")
		s.awaitLeaderIn("b")

		// It stays there, also when its node stops.
		term = s.Leader().Term()
		<-time.After(30 * time.Second)
		s.Stop(s.Leader())
		if now := s.Leader(); now.ID[:1] != "b" || now.Term() != term+1 {
			t.Errorf("%s leads %d terms later", now.ID, now.Term()-term)
		}

		// It comes back after the loss of the site.
		s.Kill(s.Leader())
		s.Write(put("x", "1"))
		s.Start(s.node("b1"))
		s.awaitLeaderIn("b")
		expect(t, s.node("b1"), "x", "1")
	})
}

// Each move costs the writers a pause, and each loss of the leader a longer one.
func TestLeadershipDoesNotPingPong(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSpread(t, "b1", "c1")
		await(t, s.Cluster, "b1.1", "c1.1", "n1.1")
		s.prefer("b")
		moves, weak := 0, s.node("b1")
		for began := time.Now(); time.Since(began) < 5*time.Minute; <-time.After(time.Second) {
			if weak.IsLeader() { // it fails whenever it leads
				moves++
				s.Kill(weak)
				s.Leader()
				s.Start(weak)
			}
		}
		if moves < 2 || moves > 8 { // without growing pauses it moves every steadyAfter or so
			t.Errorf("the lead has moved to b %d times in 5 minutes", moves)
		}
	})
}
