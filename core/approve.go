package core

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// held is the stored approval request that a request runs.
type held struct {
	id string
	// requester is set if the wrapping token stands in for the requester's credential.
	requester *peerv1.ApprovalCaller
}

// noteControls keeps the control groups of an allowed operation.
func (c *call) noteControls(op *Op, q mount.Question) {
	if op.about.Operation == "create" { // permit does not distinguish for a caller who may also update
		q.Own.Capability = q.Own.Capability&^policy.Update | policy.Create
		q.Other.Capability = q.Other.Capability&^policy.Update | policy.Create
	}
	op.controls, op.controlled = q.Controls(c.identity.ACL), nil
	if len(op.controls) > 0 {
		op.controlled = &policy.Question{Path: strings.Clone(q.Own.Path), Capability: q.Own.Capability, Now: q.Own.Now}
	}
}

// approve lets an operation proceed if it needs no approval, or uses one up. Otherwise it returns
// the response.
func (c *call) approve(ctx context.Context, a *attempt, op *Op, call *engine.Call, d approval.Decision) (out proto.Message, proceed bool, err error) {
	r := c.request
	need, err := c.core.approvals.Needs(a.tx, c.identity, op.target, d, op.controls)
	isSingle := !r.standing && len(r.Ops) == 1 && !op.ofTarget
	switch {
	case err != nil:
		return nil, false, err
	case r.held.id != "" && !op.ofTarget:
	case need == nil:
		return nil, true, nil
	case r.Approval.Mode == approval.Reject || !isSingle:
		return nil, false, need.Rejection(op.Verb, op.Path)
	}
	if !a.canCommit {
		a.outcome = outcomeNeedsLeader
		return nil, false, nil
	}
	sent, err := op.toPeer()
	if err != nil {
		return nil, false, err
	}
	a.hasEffects = true
	opened, err := c.core.approvals.Pass(&approval.Operation{
		Options: r.Approval, Need: need, Subjects: d.Subjects, Tx: a.tx, Call: call, Caller: c.identity, Target: op.target, Sent: sent, Input: op.message(), WrapTTL: r.WrapTTL,
		Preview: func(dry *engine.Call) (proto.Message, error) {
			return c.handle(ctx, a, op.target, dry, proto.Clone(op.message()))
		},
	}, r.held.id)
	if err != nil || opened == nil {
		op.decoded = proto.Clone(op.message()) // a route may alter its input, which another attempt compares again
		return nil, err == nil, err
	}
	a.awaitsApproval, op.target = true, mount.Target{} // nothing was read
	if r.Approval.Mode == approval.Wrap {
		return opened, false, nil
	}
	a.tx.Await(func(context.Context) ([]string, error) { return nil, need.Waiting(opened.Accessor) }) // fails after the commit
	return nil, false, nil
}

// callerOf returns the caller as the route of an operation sees it.
func (c *call) callerOf(op *Op) *access.Caller {
	if op.controlled == nil {
		return c.identity
	}
	approved := *c.identity
	approved.Approved = op.controlled
	return &approved
}

// findHeld returns the stored request that an unwrap or a run stands for, or nil.
func (c *call) findHeld(a *attempt) (*Request, error) {
	op := &c.request.Ops[0]
	unwraps := op.Path == "sys/wrapping/unwrap"
	if !unwraps && !strings.HasPrefix(op.Path, "sys/approvals/") || len(c.request.Ops) > 1 {
		return nil, nil
	}
	var record *peerv1.ApprovalRecord
	r := *c.request
	switch t, found := c.core.mounts.Resolve(a.tx.View, op.Verb, op.Path, op.fits); {
	case found && unwraps:
		input, _ := op.decode(t.Route) // the route reports an invalid input
		in, _ := input.(*conclavev1.WrappingRequest)
		record = c.core.approvals.Held(a.tx.View, a.now, in.GetToken())
		r.Token, r.Method, r.Role, r.held.requester = in.GetToken(), "", "", record.GetRequester()
	case found && t.Route.Pattern == approval.RunPattern && approval.CheckNotDenied(c.identity, a.from+op.Path, a.now) == nil:
		record = c.core.approvals.Own(a.tx.View, a.now, t.Rest, c.identity)
	}
	if record == nil {
		return nil, nil
	}
	stored, err := opFromPeer(record.Operation)
	r.Ops, r.held.id, r.Approval = []Op{stored}, record.Request.Id, approval.Options{}
	r.WrapTTL = cmp.Or(r.WrapTTL, time.Duration(record.WrapTtlSeconds)*time.Second)
	r.forwarded, r.LocalKey = true, false // it stays on this node, and a retry finds its response
	return &r, err
}

// runHeld runs the stored request in place of the call's own.
func (c *call) runHeld(ctx context.Context) {
	if c.results, _, c.err = c.core.Do(ctx, c.held); c.err == nil {
		c.request.Ops[0].Mount = c.held.Ops[0].Mount
	}
}

// authenticateRequester is authenticate for the wrapping token of an approval request.
func (c *Core) authenticateRequester(at *state.Chain, r *Request, now time.Time) (*access.Caller, string, error) {
	i := slices.IndexFunc(at.Views, func(v *state.View) bool { return v.Namespace() == r.held.requester.Namespace })
	if i < 0 {
		return nil, "", approval.ErrRequesterGone
	}
	id, err := c.approvals.Requester(at.Views[i], r.held.requester)
	if err != nil {
		return nil, "", err
	}
	return admit(id, at.Views[i], at.From(i), r, now, approval.ErrRequesterGone)
}

// checkWatchable rejects the watch of something that requires approval.
func (c *call) checkWatchable(v *state.View, now time.Time, t *mount.Target, op *Op) error {
	if len(op.controls) > 0 || len(c.core.guard.RequirementsFor(v, now, c.identity, guard.Reading(v, t.Mount, t.Rest))) > 0 {
		return fault.New(fault.Denied, "%s requires approval, so it cannot be watched; read it with --request-approval REASON", op.Path)
	}
	return nil
}
