package grpcapi

import (
	"context"
	"net/http"
	"path"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// ConsoleConn returns a connection that serves unary methods in this process, on behalf of a
// browser. Its requests have the browser's address and the edge "console", and fail with faults.
func (s *Server) ConsoleConn(browser *http.Request) grpc.ClientConnInterface {
	from := &peer.Peer{Addr: browserAddress(browser.RemoteAddr)}
	if browser.TLS != nil {
		from.AuthInfo = credentials.TLSInfo{State: *browser.TLS}
	}
	return &localConn{s, from}
}

type browserAddress string

func (browserAddress) Network() string  { return "tcp" }
func (a browserAddress) String() string { return string(a) }

type localConn struct {
	server *Server
	from   *peer.Peer
}

var errNotLocal = fault.New(fault.Unimplemented, "the console cannot use this method")

func (c *localConn) Invoke(ctx context.Context, method string, in, out any, _ ...grpc.CallOption) error {
	methods, service := c.service(path.Dir(method)[1:])
	i := slices.IndexFunc(methods, func(m grpc.MethodDesc) bool { return m.MethodName == path.Base(method) })
	if i < 0 {
		return errNotLocal
	}
	wire, err := proto.Marshal(in.(proto.Message))
	if err != nil {
		return fault.New(fault.Invalid, "the request contains invalid UTF-8")
	}
	headers, _ := metadata.FromOutgoingContext(ctx)
	ctx = metadata.NewOutgoingContext(ctx, nil) // or a forwarded request would carry them
	ctx = peer.NewContext(metadata.NewIncomingContext(ctx, headers), c.from)
	response, err := methods[i].Handler(service, ctx, func(m any) error { return proto.Unmarshal(wire, m.(proto.Message)) }, nil)
	if err == nil {
		proto.Merge(out.(proto.Message), response.(proto.Message))
	} else if fault.Is(err, fault.Internal) {
		c.server.Logger.Error("internal error while handling a request", "method", method, "cause", fault.Detail(err))
	}
	return err
}

func (c *localConn) service(name string) ([]grpc.MethodDesc, any) {
	switch name {
	case conclavev1.KV_ServiceDesc.ServiceName:
		return conclavev1.KV_ServiceDesc.Methods, &kv{Server: c.server}
	case conclavev1.Sys_ServiceDesc.ServiceName:
		return conclavev1.Sys_ServiceDesc.Methods, &sys{c.server}
	case conclavev1.Auth_ServiceDesc.ServiceName:
		return conclavev1.Auth_ServiceDesc.Methods, &auth{c.server}
	case conclavev1.Generic_ServiceDesc.ServiceName:
		return conclavev1.Generic_ServiceDesc.Methods, &generic{c.server}
	}
	return nil, nil
}

func (*localConn) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, errNotLocal
}
