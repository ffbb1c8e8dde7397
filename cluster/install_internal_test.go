package cluster

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/fsm"
)

// Raft can install a snapshot after it has begun its own, and before it writes that.
func TestOvertakenSnapshotIsCanceled(t *testing.T) {
	t.Parallel()
	a := &applier{FSM: fsm.New(fsm.Options{}), persisting: make(chan struct{}, 1)}
	for _, want := range []error{errOvertaken, nil} {
		snapshot, err := a.Snapshot()
		if err != nil {
			t.Fatal(err)
		}
		if want != nil {
			a.overtakeOwnSnapshot()
		}
		if err := snapshot.Persist(new(raft.DiscardSnapshotSink)); !errors.Is(err, want) {
			t.Errorf("Persist returns %v, want %v", err, want)
		}
		snapshot.Release()
	}
}
