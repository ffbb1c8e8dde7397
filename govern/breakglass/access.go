package breakglass

import (
	"context"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

const maxAccess = day

// askAccess is propose for those who may ask for emergency access and nothing else.
func (s *Store) askAccess(ctx context.Context, call *engine.Call, in *conclavev1.OrderStatement) (*conclavev1.Order, error) {
	if !slices.Equal(in.Actions, []string{order.Access}) {
		return nil, invalid("the action must be access; send other orders to sys/breakglass/orders")
	}
	return s.propose(ctx, call, in)
}

// policiesOf returns what a request for access would give. Approvers sign these names, so a later
// change of the role gives no others.
func policiesOf(tx *state.Tx, said *conclavev1.OrderStatement) ([]string, error) {
	if said.TtlSeconds == 0 || said.TtlSeconds > uint64(maxAccess/time.Second) {
		return nil, invalid("the emergency access TTL must be between one second and one day")
	}
	role, err := token.Role(tx, said.Role)
	if err != nil {
		return nil, err
	}
	policies := access.Lower(role.AllowedPolicies)
	if len(policies) == 0 || slices.Contains(policies, access.Root) {
		return nil, invalid("the token role must set allowed_policies and cannot grant root")
	}
	if !role.TokenNoDefaultPolicy {
		policies = append(policies, access.Default)
	}
	return access.Sorted(policies), nil
}

// accessLeft is for how many seconds emergency access goes on.
func (e *entry) accessLeft() int64 { return e.Activated + int64(e.said.TtlSeconds) - e.now.Unix() }

// claimAccess creates the token. It is a child of the caller's credential, so whatever shuts the
// caller out ends it, too.
func (s *Store) claimAccess(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.LoginResponse, error) {
	e, err := named(call)
	by := access.CallerOf(ctx)
	switch {
	case err != nil:
		return nil, err
	case !e.has(order.Access) || e.Proposer != personOf(by):
		return nil, fault.New(fault.Denied, "permission denied: this order is not your request for emergency access")
	case e.Order.State == order.Pending:
		return nil, e.refuse("the order has %d of %d approvals", len(e.Order.Approvals), e.Order.Required)
	case e.Step != stepAccess || e.accessLeft() <= 0:
		return nil, e.refuse("the emergency access has expired or was not approved; request it again")
	case e.Token != "":
		return nil, e.refuse("the token was already issued; if you did not receive it, undo the order")
	case by.Record == "":
		return nil, fault.New(fault.Precondition, "claim emergency access with a certificate or a service token")
	}
	role, err := token.Role(e.tx, e.said.Role)
	if err != nil {
		return nil, err
	}
	left := uint64(e.accessLeft())
	out, err := s.Tokens.Issue(e.tx, e.now, &peerv1.TokenRecord{
		DisplayName: "break-glass " + e.said.Incident, Policies: slices.Clone(e.said.Policies), TtlSeconds: left, ExplicitMaxTtl: left,
		Path: cutoff.AccessPath + e.said.Id, Parent: by.Record, BoundCidrs: role.TokenBoundCidrs, Address: call.Remote.AsSlice(),
	}, maxAccess)
	if err != nil {
		return nil, err
	}
	e.Token = out.Accessor
	e.event("claimed", "the token has the accessor %s", e.Token)
	return out, s.hand(e)
}

// endAccess revokes the token. What it has read is rotated next.
func (e *entry) endAccess() {
	if e.Token != "" {
		e.tx.Delete(token.Prefix + e.Token)
	}
	e.Lifted, e.Step = true, stepCollect
	e.event("access-ended", "rotating the secrets that were read")
}

// readByAccess returns the secrets that the token has read.
func (s *Store) readByAccess(e *entry) (found []*target, err error) {
	for at := range cutoff.Reads(e.tx.View, e.said.Id) {
		prefix, name := splitRecord(at.Path)
		shown := &conclavev1.OrderTarget{Kind: kindSecret, Id: name, Status: order.Planned}
		secret := &target{Namespace: at.Namespace, Record: at.Path, Shown: shown}
		found = append(found, secret)
		if in, open := e.tx.View.In(at.Namespace); open {
			if item, _ := s.Inventory.FindKey(in.Begin(false), e.now, at.Path); item != nil { // the work reports an error
				shown.Kind, shown.Id = kindOf(item), item.Path
			} else if s.Mounts.Has(in, prefix) {
				shown.Id = s.Mounts.PathOf(in, prefix) + "/" + name
			}
			if shown.Namespace, err = in.Path(); err != nil {
				return nil, err
			}
			copied, err := copyTargets(in, secret)
			if err != nil {
				return nil, err
			}
			found = append(found, copied...)
		}
	}
	return found, nil
}
