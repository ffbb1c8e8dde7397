// Package status renders faults as gRPC errors and reads them back.
package status

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var kinds = map[fault.Kind]codes.Code{
	fault.Internal: codes.Internal, fault.Invalid: codes.InvalidArgument, fault.Unauthenticated: codes.Unauthenticated,
	fault.Denied: codes.PermissionDenied, fault.NotFound: codes.NotFound, fault.AlreadyExists: codes.AlreadyExists,
	fault.Conflict: codes.Aborted, fault.Precondition: codes.FailedPrecondition, fault.OutOfRange: codes.OutOfRange,
	fault.Exhausted: codes.ResourceExhausted, fault.Sealed: codes.Unavailable, fault.Unavailable: codes.Unavailable,
	fault.Unknown: codes.Unknown, fault.Canceled: codes.Canceled, fault.Unimplemented: codes.Unimplemented,
}

// Detail is the error message of the API for a fault.
func Detail(err error) *conclavev1.Error {
	f := fault.From(err)
	return &conclavev1.Error{
		Reason: f.Kind.String(), Message: f.Text(), NoEffect: f.Kind != fault.Unknown && f.Kind != fault.Internal && f.Kind != fault.Canceled,
		RetryAfterMs: uint32(f.After.Milliseconds()), Code: string(f.Code), Details: f.Details,
	}
}

// FromDetail is the inverse of Detail.
func FromDetail(e *conclavev1.Error) error {
	return &fault.Error{
		Kind: fault.ParseKind(e.Reason), Msg: e.Message, After: time.Duration(e.RetryAfterMs) * time.Millisecond,
		Code: fault.Code(e.Code), Details: e.Details,
	}
}

// Of returns the gRPC error for err, nil for nil.
func Of(err error) error {
	if err == nil {
		return nil
	}
	d := Detail(err)
	s, failed := status.New(kinds[fault.ParseKind(d.Reason)], d.Message).WithDetails(d)
	if failed != nil {
		return status.Error(codes.Internal, d.Message)
	}
	return s.Err()
}

// Fault reads an error of a call between nodes. An error without our detail came from the
// connection, so the outcome is unknown.
func Fault(err error) error {
	if err == nil {
		return nil
	}
	for _, d := range status.Convert(err).Details() {
		if e, ok := d.(*conclavev1.Error); ok {
			return FromDetail(e)
		}
	}
	if status.Code(err) == codes.Unimplemented {
		return fault.Wrap(err, fault.Unimplemented, "the other node's version does not support this request: upgrade all nodes to the same version")
	}
	cause := "the connection to the leader was lost"
	if errors.Is(err, context.DeadlineExceeded) || status.Code(err) == codes.DeadlineExceeded {
		cause = "the leader did not finish in time"
	}
	return fault.Wrap(err, fault.Unknown, "%s; the request may or may not have taken effect: check before you retry it", cause)
}
