package sys

import (
	"context"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Store) sealAll(_ context.Context, call *engine.Call, _ *conclavev1.SealRequest) (*conclavev1.SealResponse, error) {
	return &conclavev1.SealResponse{}, state.Whole(call.Tx).OrderSeal(call.Now)
}

func (s *Store) transfer(_ context.Context, call *engine.Call, in *conclavev1.TransferLeadershipRequest) (*conclavev1.TransferLeadershipResponse, error) {
	out := new(conclavev1.TransferLeadershipResponse)
	to := ""
	if in.NodeId != "" {
		m, err := member.Find(state.Whole(call.Tx), in.NodeId)
		if err != nil {
			return nil, err
		}
		to = member.ServerOf(m)
	}
	state.Whole(call.Tx).After(func(ctx context.Context) error {
		leader, err := s.host.Node().Transfer(ctx, to)
		out.LeaderId = member.NodeID(leader)
		return err
	})
	return out, nil
}

// setTimeBack is for clocks that were ahead and are right again. By itself the time only runs a
// little slower until they meet.
func (s *Store) setTimeBack(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Json, error) {
	by, tx := s.host.Node().Ahead().Truncate(time.Second), state.Whole(call.Tx)
	if by < time.Second {
		return nil, fault.New(fault.Precondition, "cluster time already matches the node clocks; if both are wrong, correct the node clocks first (NTP)")
	}
	tx.SetBack(by)
	return engine.JSON(struct {
		Seconds int64 `json:"set_back_seconds"`
	}{int64(by / time.Second)})
}
