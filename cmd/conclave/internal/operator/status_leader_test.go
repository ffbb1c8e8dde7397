package operator

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/core/state"
)

func TestSealedNamespaceIsNoSealedLeader(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]bool{state.ErrSealed.Msg: true, state.ErrNamespaceSealed.Msg: false} {
		s := &conclavev1.StatusResponse{NodeId: "n4", LeaderId: "n1"}
		if noteSealedLeader(s, &client.Error{Reason: client.ErrSealed, Message: message}); s.GetSealed() != want {
			t.Errorf("after %q sealed is %v", message, s.GetSealed())
		}
	}
}

func TestMissingLeaderFailsTheStatusOfAnybody(t *testing.T) {
	t.Parallel()
	if notServing(&conclavev1.StatusResponse{Leaderless: true}, nil) == nil || notServing(new(conclavev1.StatusResponse), nil) != nil {
		t.Error("the exit code does not follow the answer")
	}
}
