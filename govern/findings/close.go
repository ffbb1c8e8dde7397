package findings

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// closeLeak rejects a live value only if the caller may know that it is live.
func (s *Store) closeLeak(ctx context.Context, call *engine.Call, in *conclavev1.FindingClosure) (out *conclavev1.FindingClosure, err error) {
	if err := inventory.CheckReason(in.Reason); err != nil {
		return nil, err
	}
	_, err = s.edit(ctx, call, func(w *viewer, f *finding) error {
		switch {
		case token.IsService(w.view, w.caller):
			return fault.New(fault.Denied, "permission denied: only a person can state that a value is dead; log in as yourself")
		case f.Closure.GetAllPlaces() && !w.sudo:
			return errSudo
		case slices.ContainsFunc(w.known(f), isLive):
			return fault.New(fault.Precondition, "a credential still has this value; replace or revoke it first, as 'conclave findings show %s' describes", advice.Quote(f.id))
		}
		out = &conclavev1.FindingClosure{Reason: in.Reason, ClosedBy: w.caller.Name, Time: timestamppb.New(call.Now), Finding: f.id, AllPlaces: w.sudo, Accounts: f.Accounts}
		f.Closure = out
		return nil
	})
	return out, err
}

func (s *Store) reopenLeak(ctx context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	_, err := s.edit(ctx, call, func(w *viewer, f *finding) error {
		switch closure := cmp.Or(f.Closure, w.stated.of(f)); {
		case closure == nil:
			return fault.New(fault.NotFound, "this finding has no statement to withdraw; if retired_version closed the leak, remove that key from the custom metadata of the secret")
		case f.Closure == nil:
			return fault.New(fault.Precondition, "the statement was made for the finding %s, which has the same value; reopen that finding", closure.Finding)
		case closure.AllPlaces && !w.sudo:
			return errSudo
		}
		f.Closure = nil
		return nil
	})
	return in, err
}
