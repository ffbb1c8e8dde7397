package cluster_test

import (
	"cmp"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A former leader has uncommitted entries, and installs a snapshot. If they reached the snapshot's
// index, it rejected all later entries (hashicorp/raft#697). If they ended before, it sent them to
// a new member once it led again, and that member applied them.
func TestDivergentTailIsDropped(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	for name, test := range map[string]struct {
		overhang int
		restarts bool
	}{
		"ends before the snapshot":             {-3, false},
		"ends with the snapshot":               {0, false},
		"ends after the snapshot":              {3, false},
		"ends before the snapshot, at startup": {-3, true},
		"ends with the snapshot, at startup":   {0, true},
		"ends after the snapshot, at startup":  {3, true},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				c, former := withDivergentTail(t, test.overhang)
				if test.restarts { // as after a crash during the installation, or one by an earlier version
					c.Kill(former)
					c.CopySnapshots(c.Leader(), former)
					c.Start(former)
				}
				c.Write(put("x", "1"))
				c.Net.Heal()
				c.Net.Delay(wiretest.Lane{}, time.Millisecond) // or endless retries would stop virtual time
				expect(t, former, "x", "1")

				testwait.Eventually(t, func() error { _, err := c.Leader().Transfer(t.Context(), former.ID); return err })
				c.Write(put("x", "2"))
				joined := c.Join("n4")
				expect(t, joined, "x", "2")
				expect(t, joined, "uncommitted", "")
			})
		})
	}
}

// withDivergentTail returns an isolated former leader whose log ends some entries after the
// snapshots of the other nodes. Only the former leader keeps entries before a snapshot.
func withDivergentTail(t *testing.T, overhang int) (c *clustertest.Cluster, former *clustertest.Node) {
	founder := ""
	c = clustertest.New(t, 3, func(cfg *cluster.Config) {
		if founder == "" {
			founder = cfg.ID
		}
		compacts := cfg.ID != founder
		cfg.Tune(func(r *raft.Config) {
			r.MaxAppendEntries = 1 // Raft sends a batch only if the log has all of it
			if compacts {
				r.TrailingLogs = 0
			}
		})
	})
	if former = c.Leader(); former.ID != founder {
		t.Fatalf("%s leads, want %s", former.ID, founder)
	}
	c.Net.Isolate(former.ID)
	go former.Propose(t.Context(), put("uncommitted", "1"))
	for range 10 {
		<-time.After(time.Millisecond)
		go former.Barrier()
	}
	c.Write(put("x", "0"))

	leader, snapshot := c.Leader(), lastIndex(t, former)-overhang
	for lastIndex(t, leader) < snapshot {
		c.Write(put("x", "0")) // a snapshot that ends in a barrier would be installed a second time
	}
	<-time.After(time.Second) // the follower learns the commit index
	for _, n := range c.Nodes {
		if n == former {
			continue
		}
		if err := n.Snapshot(); err != nil || lastIndex(t, n) != snapshot {
			t.Fatalf("the snapshot of %s ends at %d, want %d: %v", n.ID, lastIndex(t, n), snapshot, err)
		}
	}
	return c, former
}

func lastIndex(t *testing.T, n *clustertest.Node) int {
	t.Helper()
	end, err := n.Position()
	if err != nil {
		t.Fatal(err)
	}
	return int(end.Index)
}

// blockingSigner delays a node's own snapshots until it is closed.
type blockingSigner chan struct{}

func (s blockingSigner) Sign([]byte) ([]byte, error) {
	<-s
	return nil, nil
}

func (blockingSigner) Verify(_, _ []byte) error { return nil }

// A follower completed its own snapshot after it had installed a newer one. Raft then rejected the
// entries after the installed snapshot.
func TestOwnSnapshotDoesNotReplaceAnInstalledOne(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		var slow *fsm.FSM
		c := clustertest.New(t, 3, func(cfg *cluster.Config) {
			cfg.FSM = cmp.Or(slow, cfg.FSM)
			cfg.Tune(func(r *raft.Config) { r.TrailingLogs = 0 })
		})
		follower, signer := c.Followers()[0], make(blockingSigner)
		c.Kill(follower)
		slow = fsm.New(fsm.Options{Signer: signer})
		c.Start(follower)
		follower.FSM = slow
		c.Write(put("x", "1"))
		expect(t, follower, "x", "1")

		c.Net.Isolate(follower.ID)
		completed := make(chan error, 1)
		go func() { completed <- follower.Snapshot() }()
		c.Write(put("x", "2"))
		if err := c.Leader().Snapshot(); err != nil {
			t.Error(err)
		}
		c.Net.Heal()
		c.Net.Delay(wiretest.Lane{}, time.Millisecond) // or endless retries would stop virtual time
		<-time.After(5 * time.Second)
		if !c.Leader().SendsSnapshot(follower.ID) {
			t.Error("the leader has sent no snapshot")
		}
		close(signer)
		if err := <-completed; err != nil {
			t.Fatal(err)
		}
		c.Write(put("x", "3"))
		expect(t, follower, "x", "3")
	})
}
