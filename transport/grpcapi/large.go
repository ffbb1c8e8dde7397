package grpcapi

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/internal/admission"
	"github.com/conclave-secrets/conclave/transport/status"
)

// deferringCodec leaves a large request undecoded, in the unknown fields of its message. A codec
// has no context and cannot choose its status code, so the interceptors decode the request.
type deferringCodec struct{ encoding.CodecV2 }

func (c deferringCodec) Unmarshal(data mem.BufferSlice, in any) error {
	if data.Len() <= admission.Small {
		return c.CodecV2.Unmarshal(data, in)
	}
	in.(proto.Message).ProtoReflect().SetUnknown(data.Materialize())
	return nil
}

// deferred returns the request that the codec has left in m, or nil. It fails if the request
// exceeds a limit.
func deferred(m proto.Message) (wire []byte, cost admission.Cost, err error) {
	r := m.ProtoReflect()
	if wire = r.GetUnknown(); len(wire) <= admission.Small {
		return nil, cost, nil
	}
	cost, err = admission.MessageCost(wire, r.Descriptor())
	return wire, cost, err
}

// withinBudget decodes and serves a large request when the node has memory for it.
func withinBudget(budget *admission.Budget) grpc.UnaryServerInterceptor {
	return func(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		m := in.(proto.Message)
		wire, cost, err := deferred(m)
		if err != nil {
			return nil, err
		}
		if wire != nil {
			from, _ := peer.FromContext(ctx)
			leave, err := budget.Enter(ctx, access.Origin(from.Addr.String()), cost)
			if err != nil {
				return nil, err
			}
			defer leave()
			if proto.Unmarshal(wire, m) != nil {
				return nil, status.ErrMalformed
			}
		}
		return next(ctx, in)
	}
}

// limitedStream decodes the large messages of a stream. Streams do not use the budget, because the
// client decides how long they last.
type limitedStream struct{ grpc.ServerStream }

func (s limitedStream) RecvMsg(in any) error {
	if err := s.ServerStream.RecvMsg(in); err != nil {
		return err
	}
	m := in.(proto.Message)
	wire, _, err := deferred(m)
	if err == nil && wire != nil && proto.Unmarshal(wire, m) != nil {
		return status.ErrMalformed
	}
	return err
}
