package fsm

import (
	"context"
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

// TestUnderRaft runs the FSM under a real Raft node: it is called as expected, a reader finds every
// index that the leader has committed, and a restart brings the state back.
func TestUnderRaft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		log, snapshots := raft.NewInmemStore(), raft.NewInmemSnapshotStore()
		f := New(Options{})
		node := startRaft(t, f, log, snapshots)
		for i := range 20 {
			future := node.Apply(encode(t, put(fmt.Sprint(i%7), fmt.Sprint(i))), 0)
			if err := future.Error(); err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff([]Verdict{{Revision: future.Index()}}, future.Response()); diff != "" {
				t.Fatalf("response (-want +got):\n%s", diff)
			}
		}
		if err := node.AddNonvoter("n2", "nowhere", 0, 0).Error(); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		committed, err := f.Wait(ctx, node.CommitIndex())
		if err != nil {
			t.Fatal(err)
		}
		if err := node.Snapshot().Error(); err != nil {
			t.Fatal(err)
		}
		if err := node.Apply(encode(t, remove("3")), 0).Error(); err != nil {
			t.Fatal(err)
		}
		if committed.Len() != 7 || f.State().Len() != 6 {
			t.Errorf("%d records, then %d", committed.Len(), f.State().Len())
		}
		if err := node.Shutdown().Error(); err != nil {
			t.Fatal(err)
		}

		again := New(Options{})
		node = startRaft(t, again, log, snapshots)
		if err := node.Apply(encode(t), 0).Error(); err != nil {
			t.Fatal(err)
		}
		if again.State().Digest() != f.State().Digest() {
			t.Error("the restart has changed the state")
		}
	})
}

func startRaft(t *testing.T, f *FSM, log *raft.InmemStore, snapshots raft.SnapshotStore) *raft.Raft {
	t.Helper()
	c := raft.DefaultConfig()
	c.LocalID, c.LogOutput = "n1", io.Discard
	_, transport := raft.NewInmemTransport("n1")
	node, err := raft.NewRaft(c, f, log, log, snapshots, transport)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Shutdown().Error() })
	if f.State().Index() == 0 {
		node.BootstrapCluster(raft.Configuration{Servers: []raft.Server{{ID: "n1", Address: "n1"}}})
	}
	for node.State() != raft.Leader {
		<-time.After(time.Second)
	}
	return node
}
