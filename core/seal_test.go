package core_test

import (
	"testing"

	"github.com/hashicorp/raft"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestSealedNodeRefuses(t *testing.T) {
	t.Parallel()
	s := scenario.New(t)
	if _, err := s.Get("app"); !fault.Is(err, fault.Sealed) {
		t.Fatalf("a sealed node answers %v", err)
	}
	s.Unseal()
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "v1"))
	if v, err := s.Get("app"); err != nil || v != "v1" {
		t.Fatalf("got %q, %v", v, err)
	}
}

// The keys are forgotten a moment after the order to seal has been applied; nothing may be answered
// in between.
func TestOrderToSealCountsAtOnce(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "v"))
	s.Must(engine.Write, "sys/seal", &conclavev1.SealRequest{})
	if _, err := s.Get("app"); !fault.Is(err, fault.Sealed) {
		t.Fatalf("a read after the order: %v", err)
	}
	if _, err := s.Do(s.Request(engine.Write, "secret/data/app", scenario.Put("app", "w"))); !fault.Is(err, fault.Sealed) {
		t.Fatalf("a write after the order: %v", err)
	}
}

// A leader that cannot commit the end of the order must not be left open under it, because it would
// take no more shares.
func TestUnsealAgainAfterALostCommit(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Run()
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "v"))
	s.Must(engine.Write, "sys/seal", &conclavev1.SealRequest{})
	s.AwaitSealed()
	s.Node.CommitErr = fault.New(fault.Unavailable, "no majority")
	for i, share := range s.Init.Shares[:2] {
		_, err := s.Core.Unseal(t.Context(), s.Request(engine.Write, "sys/unseal", &conclavev1.UnsealRequest{Share: share}))
		if failed := err != nil; failed != (i == 1) {
			t.Fatalf("share %d: %v", i+1, err)
		}
	}
	s.Node.CommitErr = nil
	s.Unseal()
	if v, err := s.Get("app"); err != nil || v != "v" {
		t.Fatalf("after the second try: %q, %v", v, err)
	}
}

// A node that lags may learn of the order from a snapshot, in which it is no change that anybody is
// told of.
func TestOrderToSealInASnapshot(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Run()
	leader := fsm.New(fsm.Options{})
	scenario.CopyState(t, s.Node.FSM, leader)
	order, err := fsm.Encode([]fsm.Txn{{Changes: []fsm.Change{{Name: fsm.Open("seal/order"), Value: []byte("now")}}}})
	if err != nil {
		t.Fatal(err)
	}
	leader.Apply(&raft.Log{Index: s.Node.Index() + 1, Type: raft.LogCommand, Data: order})
	scenario.CopyState(t, leader, s.Node.FSM)
	s.AwaitSealed()
}
