package rotation

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/twoperson"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxException makes somebody look at an exception at least once a year.
const maxException = 366 * day

const exceptionEnded = "rotation.exception_ended"

func exceptionData(e *conclavev1.RotationException) map[string]any {
	return map[string]any{
		"reason": e.Reason, "expires": e.Expires.AsTime().UTC().Format(time.RFC3339), "requested_by": e.RequestedBy, "approved_by": e.ApprovedBy,
	}
}

// announce buffers the record and an event, for a request.
func (t *secretTx) announce(event string, data map[string]any) error {
	if err := t.tell(event, data); err != nil {
		return err
	}
	return t.keep()
}

// personOf names the requester or approver of an exception.
func personOf(ctx context.Context) (string, error) {
	c := access.CallerOf(ctx)
	if c.Entity != nil {
		return c.Name + " (" + c.Entity.ID + ")", nil
	}
	return c.Name, twoperson.CheckIdentified(c, "an exception")
}

func (s *Store) except(ctx context.Context, call *engine.Call, in *conclavev1.RotationException) (*conclavev1.RotationException, error) {
	t, err := s.changed(ctx, call)
	if err != nil {
		return nil, err
	}
	by, err := personOf(ctx)
	if err != nil {
		return nil, err
	}
	if in.ApprovedBy != "" || in.RequestedBy != "" || in.Path != "" && in.Path != call.Path {
		return nil, fault.New(fault.Invalid, "an exception accepts only reason and expires; the requester and approver are taken from their requests")
	}
	if err := engine.CheckLine("the reason", in.Reason, 512); err != nil {
		return nil, err
	}
	if strings.TrimSpace(in.Reason) == "" || in.Expires == nil || in.Expires.CheckValid() != nil || !in.Expires.AsTime().After(call.Now) {
		return nil, fault.New(fault.Invalid, "an exception requires a reason and an expiration time in the future")
	}
	if in.Expires.AsTime().After(call.Now.Add(maxException)) {
		return nil, fault.New(fault.Invalid, "an exception can last at most one year; request another one before it expires")
	}
	in.Path, in.RequestedBy = t.Path, by
	caller := access.CallerOf(ctx)
	t.r.Exception, t.r.ExceptionRequester, t.r.ExceptionBound = in, twoperson.Of(caller), twoperson.IsBound(caller)
	return in, t.announce("rotation.exception_requested", exceptionData(in))
}

var errNoException = fault.New(fault.NotFound, "no exception has been requested for this secret")

// approve takes the reason and the end that the approver has seen, if they are given: the requester
// can change both until then.
func (s *Store) approve(ctx context.Context, call *engine.Call, seen *conclavev1.RotationException) (*conclavev1.RotationException, error) {
	x, err := s.find(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil {
		return nil, err
	}
	by, err := personOf(ctx)
	switch e := x.r.Exception; {
	case err != nil:
		return nil, err
	case e == nil:
		return nil, errNoException
	case !e.Expires.AsTime().After(call.Now):
		return nil, fault.New(fault.Precondition, "the exception has expired; request a new one")
	case seen.Reason != "" && seen.Reason != e.Reason, seen.Expires != nil && !proto.Equal(seen.Expires, e.Expires):
		return nil, fault.New(fault.Precondition, "the reason or expiration of the exception has changed; review it again with 'conclave rotation why %s'", advice.Quote(x.Path))
	}
	if err := x.checkSecondPerson(access.CallerOf(ctx)); err != nil {
		return nil, err
	}
	x.r.Exception.ApprovedBy = by
	return x.r.Exception, (&secretTx{Store: s, secret: x}).announce("rotation.exception_approved", exceptionData(x.r.Exception))
}

func (s *Store) checkApprover(ctx context.Context, call *engine.Call) error {
	x, err := s.find(state.Whole(call.Tx), call.Now, call.Path)
	if err != nil || x.r.Exception == nil {
		return err
	}
	if _, err := personOf(ctx); err != nil {
		return err
	}
	return x.checkSecondPerson(access.CallerOf(ctx))
}

func (x *secret) checkSecondPerson(caller *access.Caller) error {
	if twoperson.CheckDistinct(x.requester(), caller) != nil {
		return fault.New(fault.Denied, "permission denied: the requester cannot approve their own exception; ask a person with another entity and name")
	}
	// Without a bound certificate on either side, operators may have no entities, and one of them
	// has usually issued the certificates of the others.
	if x.r.ExceptionBound || twoperson.IsBound(caller) {
		return twoperson.Check(x.requester(), caller)
	}
	return nil
}

// requester reverses personOf for an exception of release 0.2.0, which stored no actor.
func (x *secret) requester() *conclavev1.Actor {
	if x.r.ExceptionRequester != nil {
		return x.r.ExceptionRequester
	}
	by := x.r.Exception.RequestedBy
	if i := strings.LastIndex(by, " ("); i >= 0 && strings.HasSuffix(by, ")") {
		return twoperson.Named(by[:i], by[i+2:len(by)-1])
	}
	return twoperson.Named(by, "")
}

func (s *Store) endException(ctx context.Context, call *engine.Call, _ *conclavev1.RotationRequest) (*conclavev1.RotationEmpty, error) {
	t, err := s.changed(ctx, call)
	if err != nil {
		return nil, err
	}
	if t.r.Exception == nil {
		return nil, errNoException
	}
	data, exempt := exceptionData(t.r.Exception), t.isExempt()
	if t.r.Exception, t.r.ExceptionRequester, t.r.ExceptionBound = nil, nil, false; !exempt {
		return new(conclavev1.RotationEmpty), t.keep()
	}
	return new(conclavev1.RotationEmpty), t.announce(exceptionEnded, data)
}
