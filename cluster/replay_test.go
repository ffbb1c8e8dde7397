package cluster_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestReplayReadsWhatIsNotApplied(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		dirs := map[string]string{}
		c := clustertest.New(t, 2, func(cfg *cluster.Config) { dirs[cfg.ID] = cfg.Dir })
		for range 40 { // more than a batch
			c.Write(put("x", "1"))
		}
		node := c.Leader()
		want := node.FSM.State()
		c.Kill(c.Followers()[0])
		c.Kill(node)
		if err := os.Remove(filepath.Join(dirs[node.ID], "applied")); err != nil { // as after an upgrade
			t.Fatal(err)
		}
		c.Start(node)
		whole, end, err := node.Replay(t.Context())
		if err != nil || whole.Digest() != want.Digest() || end.Index < want.Index() {
			t.Fatalf("the replay to %v differs from the state at index %d: %v", end, want.Index(), err)
		}
		if applied := node.FSM.State().Index(); applied != 0 {
			t.Errorf("the node's own state has moved to index %d", applied)
		}
		txn := fsm.Txn{Changes: []fsm.Change{{Name: fsm.Open("y"), Value: []byte("1")}}}
		if err := node.Recover(t.Context(), cluster.Position{Term: end.Term, Index: end.Index - 1}, txn); !fault.Is(err, fault.Precondition) {
			t.Errorf("a recovery that was computed for a shorter log: %v", err)
		}
	})
}

// The state of a snapshot that ends with a barrier has a lower index than the snapshot. A start and
// a recovery looked for the entries in between, which the log no longer had.
func TestReplayAfterASnapshotThatEndsWithABarrier(t *testing.T) {
	inVirtualTime(t, func(t *testing.T) {
		c := clustertest.New(t, 1, func(cfg *cluster.Config) {
			cfg.Tune(func(r *raft.Config) { r.TrailingLogs = 0 })
		})
		n := c.Leader()
		if err := errors.Join(n.Barrier(), n.Snapshot()); err != nil {
			t.Fatal(err)
		}
		if _, _, err := n.Replay(t.Context()); err != nil {
			t.Errorf("a recovery fails: %v", err)
		}
		c.Write(put("x", "1"))
		c.Kill(n)
		c.Start(n)
		expect(t, n, "x", "1")
	})
}
