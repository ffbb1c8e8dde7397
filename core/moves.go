package core

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/unseal"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Moves is the part of a node that knows where the members' processes are.
type Moves interface {
	// Check returns nil if a member responds at a new address, and not also at its old one.
	Check(ctx context.Context, server, from, to string) error
	// Status returns the status of a sealed node that waits for the approval of its move, or nil.
	Status(ctx context.Context) *conclavev1.StatusResponse
	// AddShare takes a key share that approves this node's move. It returns neither a response nor
	// an error if the share is for the leader.
	AddShare(context.Context, *conclavev1.UnsealRequest, unseal.Caller) (*conclavev1.UnsealResponse, error)
}

func (c *Core) checkMove(ctx context.Context, server, from, to string) error {
	if c.cfg.Moves == nil {
		return fault.New(fault.Precondition, "this node has no peer port, so it cannot reach the new address")
	}
	return c.cfg.Moves.Check(ctx, server, from, to)
}

// moveStatus is for every caller, because key holders have no identity.
func (c *Core) moveStatus(ctx context.Context) *conclavev1.StatusResponse {
	if c.cfg.Moves == nil || !c.Sealed() {
		return nil
	}
	return c.cfg.Moves.Status(ctx)
}
