package breakglass

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/confirmation"
	"github.com/conclave-secrets/conclave/internal/order"
)

// The job asks the nodes before it finishes an order, and stores their confirmation. A complete one
// stays true. Otherwise each read asks again, because a node may have returned.

// confirmIfFinished returns nil unless the next step of conclude finishes the order.
func (s *Store) confirmIfFinished(ctx context.Context, id string) (*conclavev1.NodeConfirmation, error) {
	finished, revision := false, uint64(0)
	err := s.look(id, func(e *entry) error {
		finished, revision = e.isFinished(), e.tx.View.RevisionOf(ordersPrefix+id)
		return nil
	})
	if err != nil || !finished {
		return nil, err
	}
	return member.ConfirmApplied(ctx, s.Host, revision), nil
}

// isFinished reports whether only the change to the state done is left.
func (e *entry) isFinished() bool {
	if e.awaitsRelease() || e.awaitsSeal() || e.CreatedEnded {
		return false
	}
	return order.Count(e.Order.Counts, order.Planned, order.Waiting, order.Residual) == 0
}

// confirmAgain replaces the confirmation of orders in a response with what the nodes report now.
func (s *Store) confirmAgain(ctx context.Context, call *engine.Call, orders ...*conclavev1.Order) error {
	if len(orders) == 0 {
		return nil
	}
	revision := uint64(0)
	for _, o := range orders {
		revision = max(revision, state.Whole(call.Tx).View.RevisionOf(ordersPrefix+o.Statement.Id))
	}
	nodes, err := engine.Ask(ctx, call, "confirmation", func(ctx context.Context) (*conclavev1.NodeConfirmation, error) {
		return member.ConfirmApplied(ctx, s.Host, revision), nil
	})
	for _, o := range orders {
		o.Confirmation = nodes
	}
	return err
}

func lacksConfirmation(o *conclavev1.Order) bool {
	return order.NeedsConfirmation(o) && !confirmation.IsComplete(o.Confirmation)
}
