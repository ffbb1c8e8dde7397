package core_test

import (
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

func TestSealedNodeRefuses(t *testing.T) {
	t.Parallel()
	s := setUp(t)
	if _, err := s.get("app"); !fault.Is(err, fault.Sealed) {
		t.Fatalf("a sealed node answers %v", err)
	}
	s.unseal()
	s.must(engine.Write, "secret/data/app", put("app", "v1"))
	if v, err := s.get("app"); err != nil || v != "v1" {
		t.Fatalf("got %q, %v", v, err)
	}
}

// The keys are forgotten a moment after the order to seal has been applied; nothing may be answered
// in between.
func TestOrderToSealCountsAtOnce(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.must(engine.Write, "secret/data/app", put("app", "v"))
	s.must(engine.Write, "sys/seal", &conclavev1.SealRequest{})
	if _, err := s.get("app"); !fault.Is(err, fault.Sealed) {
		t.Fatalf("a read after the order: %v", err)
	}
	if _, err := s.do(s.request(engine.Write, "secret/data/app", put("app", "w"))); !fault.Is(err, fault.Sealed) {
		t.Fatalf("a write after the order: %v", err)
	}
}

func (s *stage) awaitSealed() {
	s.Helper()
	testwait.Eventually(s, func() error {
		if !s.core.Sealed() {
			return errors.New("the node still has the keys")
		}
		return nil
	})
}

// A leader that cannot commit the end of the order must not be left open under it, because it would
// take no more shares.
func TestUnsealAgainAfterALostCommit(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.Run()
	s.must(engine.Write, "secret/data/app", put("app", "v"))
	s.must(engine.Write, "sys/seal", &conclavev1.SealRequest{})
	s.awaitSealed()
	s.node.down = fault.New(fault.Unavailable, "no majority")
	for i, share := range s.init.Shares[:2] {
		_, err := s.core.Unseal(t.Context(), s.request(engine.Write, "sys/unseal", &conclavev1.UnsealRequest{Share: share}))
		if failed := err != nil; failed != (i == 1) {
			t.Fatalf("share %d: %v", i+1, err)
		}
	}
	s.node.down = nil
	s.unseal()
	if v, err := s.get("app"); err != nil || v != "v" {
		t.Fatalf("after the second try: %q, %v", v, err)
	}
}

// A node that lags may learn of the order from a snapshot, in which it is no change that anybody is
// told of.
func TestOrderToSealInASnapshot(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.Run()
	leader := fsm.New(fsm.Options{})
	copyState(t, s.node.fsm, leader)
	order, err := fsm.Encode([]fsm.Txn{{Changes: []fsm.Change{{Name: fsm.Open("seal/order"), Value: []byte("now")}}}})
	if err != nil {
		t.Fatal(err)
	}
	leader.Apply(&raft.Log{Index: s.node.Index() + 1, Type: raft.LogCommand, Data: order})
	copyState(t, leader, s.node.fsm)
	s.awaitSealed()
}

func copyState(t testing.TB, from, to *fsm.FSM) {
	t.Helper()
	snapshot, err := from.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	store := raft.NewInmemSnapshotStore()
	sink, err := store.Create(raft.SnapshotVersionMax, from.State().Index(), 1, raft.Configuration{}, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := snapshot.Persist(sink); err != nil {
		t.Fatal(err)
	}
	_, content, err := store.Open(sink.ID())
	if err != nil {
		t.Fatal(err)
	}
	if err := to.Restore(content); err != nil {
		t.Fatal(err)
	}
}
