//go:build linux

package grpcapi_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"net/http/httptest"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	reflectionv1 "google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/transport/vaulthttp"
)

// genericClient knows only what reflection tells it.
type genericClient struct {
	*testing.T
	conn *grpc.ClientConn
}

func dialGeneric(t *testing.T, address string, ca []byte, certificates ...tls.Certificate) (c genericClient) {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	conn, err := grpc.NewClient(address, grpc.WithNoProxy(), grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{RootCAs: roots, Certificates: certificates})))
	c = genericClient{t, conn}
	c.must(err)
	t.Cleanup(func() { _ = conn.Close() })
	return c
}

func (c genericClient) must(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

func (c genericClient) open(ctx context.Context, method string) grpc.ClientStream {
	stream, err := c.conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	c.must(err)
	return stream
}

// reflection opens a stream of either version, whose messages are the same on the wire.
func (c genericClient) reflection(ctx context.Context, version string) grpc.ClientStream {
	return c.open(ctx, "/grpc.reflection."+version+".ServerReflection/ServerReflectionInfo")
}

func filesOfKV(stream grpc.ClientStream) ([][]byte, error) {
	_ = stream.SendMsg(&reflectionv1.ServerReflectionRequest{ // RecvMsg has the error
		MessageRequest: &reflectionv1.ServerReflectionRequest_FileContainingSymbol{FileContainingSymbol: "conclave.v1.KV"},
	})
	response := new(reflectionv1.ServerReflectionResponse)
	err := stream.RecvMsg(response)
	return response.GetFileDescriptorResponse().GetFileDescriptorProto(), err
}

// call sends JSON to a method of KV. Expect reads responses until one contains a text.
func (c genericClient) call(name, input string) (expect func(string)) {
	encoded, err := filesOfKV(c.reflection(c.Context(), "v1"))
	c.must(err)
	set := new(descriptorpb.FileDescriptorSet)
	for i, file := range encoded {
		set.File = append(set.File, new(descriptorpb.FileDescriptorProto))
		c.must(proto.Unmarshal(file, set.File[i]))
	}
	files, err := protodesc.NewFiles(set)
	c.must(err)
	found, err := files.FindDescriptorByName(protoreflect.FullName("conclave.v1.KV." + name))
	c.must(err)
	method := found.(protoreflect.MethodDescriptor)
	in, stream := dynamicpb.NewMessage(method.Input()), c.open(c.Context(), "/conclave.v1.KV/"+name)
	c.must(protojson.Unmarshal([]byte(input), in))
	c.must(stream.SendMsg(in))
	c.must(stream.CloseSend())
	return func(text string) {
		c.Helper()
		for range 5 { // an idle watch has events too
			out := dynamicpb.NewMessage(method.Output())
			if c.must(stream.RecvMsg(out)); strings.Contains(protojson.Format(out), text) {
				return
			}
		}
		c.Fatalf("no response of %s contains %s", name, text)
	}
}

func TestReflection(t *testing.T) {
	t.Parallel()
	config := clienttest.Start(t, 1).Config
	anonymous := dialGeneric(t, config.Addresses[0], config.CA)
	certificate, err := tls.X509KeyPair(config.Certificate, config.Key)
	anonymous.must(err)
	c := dialGeneric(t, config.Addresses[0], config.CA, certificate)

	watch := c.call("Watch", `{"path": "app/", "prefix": true}`)
	watch("revision")
	c.call("Put", `{"path": "app/db", "value": {"binary": "b25l"}}`)("version")
	c.call("Get", `{"path": "app/db"}`)("b25l")
	c.call("List", `{"prefix": "app/"}`)("db")
	c.call("Search", `{"prefix": "app/", "contains": "db"}`)("db")
	watch(`"app/db"`)

	auth := clienttest.Connect(t, config).Auth()
	for _, version := range []string{"v1", "v1alpha"} {
		expect := func(caller string, stream grpc.ClientStream, want codes.Code) {
			if files, err := filesOfKV(stream); status.Code(err) != want || (len(files) > 0) != (want == codes.OK) {
				t.Errorf("%s, %s: %d files, %v", version, caller, len(files), err)
			}
		}
		with := func(token string) grpc.ClientStream {
			return anonymous.reflection(metadata.AppendToOutgoingContext(t.Context(), "authorization", "bearer "+token), version)
		}
		expect("no credentials", anonymous.reflection(t.Context(), version), codes.Unauthenticated)
		expect("an invalid token", with("invalid"), codes.Unauthenticated)
		created, err := auth.CreateToken(t.Context(), &conclavev1.CreateTokenRequest{Policies: []string{"default"}})
		c.must(err)
		stream := with(created.Token)
		expect("a token", stream, codes.OK)
		_, err = auth.RevokeToken(t.Context(), &conclavev1.RevokeTokenRequest{Token: created.Token})
		c.must(err)
		expect("a revoked token", stream, codes.Unauthenticated)
	}

	// Only the first message of a stream counted toward the limit of unfinished requests.
	closed := make(chan error, 100)
	for range cap(closed) {
		stream := c.reflection(t.Context(), "v1")
		_, err := filesOfKV(stream)
		c.must(err)
		go func() { closed <- stream.RecvMsg(new(reflectionv1.ServerReflectionResponse)) }()
	}
	testwait.Eventually(t, func() error {
		if len(closed) == 0 {
			return errors.New("all streams are still open")
		}
		return nil
	})
	c.call("Put", `{"path": "app/later", "value": {"binary": "b25l"}}`)("version")
	watch(`"app/later"`)
}

// The HTTP port returned a bare 404.
func TestHTTPPortNamesTheGRPCPort(t *testing.T) {
	t.Parallel()
	s := httptest.NewUnstartedServer(new(vaulthttp.Server))
	s.EnableHTTP2 = true
	s.StartTLS()
	t.Cleanup(s.Close)
	c := dialGeneric(t, s.Listener.Addr().String(), pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
	_, err := filesOfKV(c.reflection(t.Context(), "v1"))
	if status.Code(err) != codes.Unimplemented || !strings.Contains(err.Error(), "8210") || !strings.Contains(err.Error(), "unexpected HTTP status code") {
		t.Error(err)
	}
}
