package core

import (
	"context"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// catchUpTimeout bounds the wait for the current list of members.
const catchUpTimeout = 500 * time.Millisecond

// ConfirmSealed reports which members respond that they are sealed. It runs after the request that
// seals, because a request in progress keeps the keys in memory.
func (c *Core) ConfirmSealed(ctx context.Context) *conclavev1.NodeConfirmation {
	soon, cancel := context.WithTimeout(ctx, catchUpTimeout)
	defer cancel()
	_, _, _ = c.node.View(soon) // without a leader, the known members are asked
	return member.Confirm(ctx, c.host, c.checkSealed)
}

// checkSealed sends a request without the proof of an unsealed sender. Every version rejects it,
// and the kind of the error tells whether the member is sealed.
func (c *Core) checkSealed(ctx context.Context, server string) member.Failure {
	if server == c.host.Self() {
		if c.Sealed() {
			return ""
		}
		return member.Behind
	}
	probe := &Request{ID: state.NewID(), Ops: []Op{{Verb: engine.Read, Path: "sys/status", Input: new(conclavev1.StatusRequest)}}}
	_, err := c.send(ctx, server, probe, nil)
	switch {
	case fault.Is(err, fault.Sealed):
		return ""
	case fault.Is(err, fault.Denied):
		return member.Behind
	}
	return member.Unreachable
}

// confirmStatus returns StatusResponse.confirmation, or nil if the caller may not have it or this
// node cannot verify anything.
func (c *Core) confirmStatus(ctx context.Context, r *Request, status *conclavev1.StatusResponse) *conclavev1.NodeConfirmation {
	if status.Sealed && c.hasOperatorCertificate(r) {
		return c.ConfirmSealed(ctx)
	}
	isOperator := status.NodeId != ""
	if !isOperator || status.Leaderless {
		return nil
	}
	s, _, err := c.node.View(ctx)
	if err != nil {
		return nil
	}
	return member.ConfirmApplied(ctx, c.host, s.Index())
}

func (r *Request) asksForConfirmation() bool {
	if len(r.Ops) == 0 {
		return false
	}
	in, _ := r.Ops[0].Input.(*conclavev1.StatusRequest)
	return in.GetConfirm()
}
