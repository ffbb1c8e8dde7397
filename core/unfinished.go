package core

import (
	"context"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// unfinished is a response that depends on a change outside of the cluster. See engine.Finish.
type unfinished struct {
	finish engine.Finish
	target mount.Target
	lease  *conclavev1.Lease // nil without one
}

// finishResponse replaces the response of a settled request, or revokes its lease.
func (c *call) finishResponse(ctx context.Context, last *committed) error {
	u := last.unfinished
	out, err := u.finish(ctx, last.claim.Result, func(read func(engine.Tx) error) error {
		return domain.Read(c.core.host, func(root *state.View) error {
			in, open := root.In(u.target.Namespace)
			if !open {
				return state.ErrSealed
			}
			return read(in.Begin(false).Below(u.target.Mount.Prefix))
		})
	})
	if err == nil {
		err = c.replaceResponse(ctx, last, out)
	}
	if err != nil && u.lease != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), intent.Patience) // the caller may be gone
		defer cancel()
		_, _ = domain.ChangeIn(ctx, c.core.host, u.target.Namespace, func(tx *state.Tx) error { // otherwise the lease expires
			_, name := c.core.mounts.Of(tx.View, u.lease.Id)
			return lease.Expire(tx, c.core.node.Now(), mount.Leases+u.target.Mount.Prefix+name)
		})
	}
	if fault.Is(err, fault.Unavailable) || fault.Is(err, fault.Sealed) { // these promise that nothing has changed
		return fault.Wrap(err, fault.Unknown, "the change was made, but its result is not available: %s", fault.From(err).Msg)
	}
	return err
}

func (c *call) replaceResponse(ctx context.Context, last *committed, out proto.Message) error {
	u := last.unfinished
	if u.lease != nil {
		packed, err := anypb.New(out)
		if err != nil {
			return err
		}
		out = &conclavev1.Leased{Lease: u.lease, Answer: packed}
	}
	info, wrapped := last.results[0].Output.(*conclavev1.WrapInfo)
	if !wrapped {
		last.results[0].Output = out
		return nil
	}
	replaced, err := domain.ChangeIn(ctx, c.core.host, u.target.Namespace, func(tx *state.Tx) error {
		return c.core.wrapped.Replace(tx, info.Token, out)
	})
	if err == nil && !replaced {
		return state.ErrSealed
	}
	return err
}
