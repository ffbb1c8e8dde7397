package cluster_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A node took writes from the moment of its election. What its predecessor had acknowledged was in
// its log by then, but not yet in the state by which writes are judged, such as the end of a token.
func TestNewLeaderKnowsWhatWasAcknowledged(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		old, rest := c.Leader(), c.Followers()
		// The two that stay take their time to agree.
		c.Net.Delay(wiretest.Lane{From: rest[0].ID, To: rest[1].ID}, 200*time.Millisecond)
		c.Net.Delay(wiretest.Lane{From: rest[1].ID, To: rest[0].ID}, 200*time.Millisecond)
		if v, err := old.Propose(t.Context(), put("token", "revoked")); err != nil || !v.Committed() {
			t.Fatal(v, err)
		}
		c.Kill(old)
		testwait.Eventually(t, func() error {
			for _, n := range rest {
				// As a call does: it is judged by the newest state, and then proposed.
				r, _ := n.FSM.State().Get(fsm.Open("token"))
				if _, err := n.Propose(t.Context(), put("x", "1")); err != nil {
					continue
				}
				if string(r.Value) != "revoked" {
					t.Errorf("%s has committed a write that was judged before it knew of the revocation", n.ID)
				}
				return nil
			}
			return errors.New("nobody takes writes")
		})
	})
}

// What waits in a queue while its node loses the lead and wins it again was computed on a state
// that may lack what others have acknowledged meanwhile.
func TestWritesEndWithTheirTerm(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	for name, change := range map[string]func(*testing.T, *clustertest.Cluster, *clustertest.Node) error{
		"another node led": func(t *testing.T, c *clustertest.Cluster, n *clustertest.Node) error {
			to, err := n.Transfer(t.Context(), "")
			if err == nil {
				c.Write(put("token", "revoked"))
				_, err = c.Leader().Transfer(t.Context(), n.ID)
			}
			return errors.Join(err, errorIf(to == n.ID, "nobody else led"))
		},
		"elected again": func(t *testing.T, _ *clustertest.Cluster, n *clustertest.Node) error {
			before := n.Term()
			n.Stand(t.Context())
			testwait.Eventually(t, func() error { return errorIf(n.Term() == before || !n.IsLeader(), "no election") })
			return nil
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.New(t, 3)
				leader := c.Leader()
				txn := put("x", "1")
				txn.Guards = []fsm.Guard{leader.FSM.State().SameTerm()}
				if v, err := leader.Propose(t.Context(), txn); err != nil || !v.Committed() {
					t.Fatalf("in its term: %v, %v", v, err)
				}
				if err := change(t, c, leader); err != nil {
					t.Fatal(err)
				}
				if c.Leader() != leader {
					t.Fatalf("%s leads and not %s", c.Leader().ID, leader.ID)
				}
				if v, err := leader.Propose(t.Context(), txn); err != nil || v.Committed() {
					t.Errorf("a write of an earlier term: committed %v, %v", v.Committed(), err)
				}
				txn.Guards = []fsm.Guard{leader.FSM.State().SameTerm()}
				if v, err := leader.Propose(t.Context(), txn); err != nil || !v.Committed() {
					t.Errorf("computed anew: %v, %v", v, err)
				}
			})
		})
	}
}

func errorIf(wrong bool, text string) error {
	if wrong {
		return errors.New(text)
	}
	return nil
}

// After a restart of all nodes, writes were judged by the clock of whoever led, although no
// majority agreed with it.
func TestNoWritesWithoutATime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := walls{}
		c := clustertest.New(t, 3, w.option)
		for _, n := range c.Nodes {
			c.Kill(n)
		}
		one, other := c.Nodes[0], c.Nodes[1]
		w.set(time.Hour, one)
		w.set(-time.Hour, other)
		c.Start(one)
		c.Start(other)
		<-time.After(10 * time.Second)
		for _, n := range c.Nodes[:2] {
			if _, err := n.Propose(t.Context(), put("x", "1")); !fault.Is(err, fault.Unavailable) || n.IsLeader() {
				t.Errorf("%s leads %v; a write: %v", n.ID, n.IsLeader(), err)
			}
		}
		w.set(0, one, other)
		c.Write(put("x", "1"))
	})
}
