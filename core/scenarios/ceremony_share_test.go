package scenarios_test

import (
	"bytes"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestHoldersCheckTheirShares(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{}).Unseal()
	verify := func(share []byte) (*conclavev1.VerifyShareResponse, error) {
		out, err := s.Do(&core.Request{ID: state.NewID(), Edge: "test", Remote: "10.0.0.1:1", Ops: []core.Op{
			{Verb: engine.Write, Path: "sys/share/verify", Input: &conclavev1.VerifyShareRequest{Share: share}},
		}})
		if err != nil {
			return nil, err
		}
		return out.(*conclavev1.VerifyShareResponse), nil
	}
	checked := func() int {
		status, err := s.Core.Status(t.Context(), s.Request(engine.Read, "sys/status", new(conclavev1.StatusRequest)))
		if err != nil {
			t.Fatal(err)
		}
		return len(status.ShareChecks)
	}
	if n := checked(); n != 0 {
		t.Errorf("%d shares count as checked", n)
	}
	for i, share := range s.Init.Shares[:2] {
		if out, err := verify(share); err != nil || out.Number != uint32(i+1) || out.Threshold != 2 || out.Shares != 3 {
			t.Errorf("share %d is %v, %v", i+1, out, err)
		}
	}
	if n := checked(); n != 2 {
		t.Errorf("%d shares count as checked after two were", n)
	}
	before := s.Node.FSM.State().Index()
	if _, err := verify(s.Init.Shares[0]); err != nil || s.Node.FSM.State().Index() != before {
		t.Errorf("the same share again: %v, and %d writes", err, s.Node.FSM.State().Index()-before)
	}
	wrong := bytes.Clone(s.Init.Shares[0])
	wrong[len(wrong)-3] ^= 1
	for _, share := range [][]byte{nil, []byte("x"), wrong} {
		if _, err := verify(share); !fault.Is(err, fault.Invalid) {
			t.Errorf("a wrong share: %v", err)
		}
	}
}
