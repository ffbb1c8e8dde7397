package replication

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A primary that a seal has unsealed begins passive, see unseal.ColdStart. Only a response of the
// follower, an operator or the key holders end that wait.

const coldWaitAlarm = "waiting-for-follower"

// askFollower ends the wait unless the response fences this cluster. A request of the follower
// would not do: only a response comes from a state that its quorum has confirmed.
func (s *Store) askFollower(ctx context.Context, l *session, partner string) error {
	if _, err := l.ask(ctx, new(peerv1.LinkRequest)); err != nil {
		return err
	}
	resumed := false
	err := s.change(ctx, func(tx *state.Tx, _ *peerv1.PairRecord) error {
		resumed = endColdWait(tx)
		return nil
	})
	if err != nil || !resumed {
		return err
	}
	return s.host.Note("dr/resumed", audit.Field{Name: "partner", Value: partner})
}

func endColdWait(tx *state.Tx) (waited bool) {
	if _, waited = tx.Open(state.OpenColdWait); waited {
		tx.PutOpen(state.OpenColdWait, nil)
		tx.PutOpen(state.OpenPassive, nil)
		tx.EndComputed()
	}
	return waited
}

func (s *Store) resume(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	if !endColdWait(tx) {
		return nil, fault.New(fault.Precondition, "the cluster is not waiting for its follower; see 'conclave operator dr status'")
	}
	tx.After(s.wake)
	return new(conclavev1.Nothing), nil
}

func alarmOfColdWait(v *state.View) string {
	if state.InColdWait(v.State()) {
		return state.ColdWaitMessage
	}
	return ""
}
