package status

import (
	"context"
	"log/slog"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/proto" // registers the codec
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/stack"
)

// Options make a server render the errors of its services. A panic is one failed call.
func Options(logger *slog.Logger) []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.UnaryInterceptor(func(ctx context.Context, in any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (out any, err error) {
			defer func() { err = Of(Caught(recover(), err, logger, info.FullMethod)) }()
			return next(ctx, in)
		}),
		grpc.StreamInterceptor(func(srv any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) (err error) {
			defer func() { err = Of(Caught(recover(), err, logger, info.FullMethod)) }()
			return next(srv, stream{s})
		}),
		grpc.ForceServerCodecV2(Codec()),
	}
}

// Caught logs a recovered panic and returns its error. It returns err if p is nil.
func Caught(p any, err error, logger *slog.Logger, method string) error {
	if p == nil {
		return err
	}
	err = fault.Caught(p)
	logger.Error("internal error while handling a request", "method", method, "cause", fault.Detail(err))
	return err
}

// Register adds a service to a server with our Options.
func Register(s *grpc.Server, d grpc.ServiceDesc, service any) {
	d.Methods = slices.Clone(d.Methods)
	for i := range d.Methods {
		handle := d.Methods[i].Handler
		d.Methods[i].Handler = func(srv any, ctx context.Context, decode func(any) error, i grpc.UnaryServerInterceptor) (any, error) {
			stack.Grow()
			return handle(srv, ctx, func(in any) error { return Of(check(in, decode(in))) }, i)
		}
	}
	s.RegisterService(&d, service)
}

// Codec returns the codec that Options installs.
func Codec() encoding.CodecV2 { return codec{encoding.GetCodecV2("proto")} }

// ErrMalformed is the error for a request that cannot be decoded.
var ErrMalformed = fault.New(fault.Invalid, "cannot decode the request: it is malformed, or contains a string that is not valid UTF-8")

// codec lets pass what does not decode, with a mark. gRPC itself would blame the server for it; so
// the caller hears what is wrong.
type codec struct{ encoding.CodecV2 }

// broken is what no message that has been decoded holds.
const broken = "\xff"

func (c codec) Unmarshal(data mem.BufferSlice, in any) error {
	if err := c.CodecV2.Unmarshal(data, in); err != nil {
		m := in.(proto.Message)
		proto.Reset(m)
		m.ProtoReflect().SetUnknown(protoreflect.RawFields(broken))
	}
	return nil
}

func check(in any, err error) error {
	if err == nil && string(in.(proto.Message).ProtoReflect().GetUnknown()) == broken {
		return ErrMalformed
	}
	return err
}

type stream struct{ grpc.ServerStream }

func (s stream) RecvMsg(in any) error { return check(in, s.ServerStream.RecvMsg(in)) }
