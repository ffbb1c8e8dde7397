// Package faketest gives tests a fake cluster that runs wherever Go does, also on macOS and
// Windows.
//
//	func TestApp(t *testing.T) {
//		secrets := faketest.New(t)
//		_, err := secrets.KV("secret").Put(t.Context(), "app/db", client.Bytes([]byte("s3cret")))
//		...
//	}
//
// The fake keeps versioned secrets in memory, by the server's own KV engine: values, versions,
// metadata, lists, batches, watches and subscriptions behave as in a cluster. Every mount exists,
// every login succeeds and every caller may do everything. The reports of instances are accepted
// and discarded. Namespaces are ignored, and other calls fail with client.ErrUnimplemented. To test
// with policies, tokens, leases, readers or rotation, use clienttest on Linux.
package faketest

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/transport/status"
)

// New returns a client of a new fake. Both end with the test.
func New(t testing.TB) *client.Client {
	t.Helper()
	c, err := client.New(Start(t))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

// Start runs a fake until the test ends, and returns the config for its clients.
func Start(t testing.TB) client.Config {
	t.Helper()
	authority, certificate, err := identity()
	if err != nil {
		t.Fatalf("the fake has no certificate: %v", err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatalf("the fake cannot listen: %v", err)
	}
	server := grpc.NewServer(
		grpc.Creds(credentials.NewTLS(&tls.Config{Certificates: []tls.Certificate{certificate}, MinVersion: tls.VersionTLS13})),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Second}),
		grpc.MaxRecvMsgSize(8<<20),
		grpc.WaitForHandlers(true),
		grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
			method, _ := grpc.MethodFromServerStream(stream)
			return status.Of(fault.New(fault.Unimplemented, "the fake supports KV requests and logins, not %s; use clienttest instead", method))
		}),
	)
	stored := newStore()
	conclavev1.RegisterKVServer(server, secrets{stored})
	conclavev1.RegisterSubscriptionsServer(server, subscriptions{stored})
	conclavev1.RegisterAuthServer(server, logins{})
	conclavev1.RegisterGenericServer(server, system{})
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = server.Serve(listener) // fails when the test ends first
	}()
	t.Cleanup(func() {
		server.Stop()
		<-served
	})
	return client.Config{Addresses: []string{listener.Addr().String()}, CA: authority}
}

// identity returns a new authority in PEM, and the certificate of a node from it.
func identity() (authority []byte, node tls.Certificate, err error) {
	now := time.Now()
	issuer, err := ca.New("fake", now)
	if err != nil {
		return nil, node, err
	}
	key, err := ca.NewKey()
	if err != nil {
		return nil, node, err
	}
	request, err := ca.Request(key)
	if err != nil {
		return nil, node, err
	}
	subject := ca.Subject{Cluster: issuer.Cluster(), Role: ca.Node, Name: "n1", Incarnation: 1}
	der, _, err := issuer.Issue(request, ca.Terms{Subject: subject, Now: now, TTL: 24 * time.Hour})
	return ca.EncodeCertificates(issuer.Certificate()), tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, err
}

type logins struct {
	conclavev1.UnimplementedAuthServer
}

func (logins) Login(context.Context, *conclavev1.LoginRequest) (*conclavev1.LoginResponse, error) {
	return &conclavev1.LoginResponse{Token: rand.Text(), Accessor: rand.Text()}, nil
}

// system has the routes that package agent needs. The first segment of every path is a versioned
// mount.
type system struct {
	conclavev1.UnimplementedGenericServer
}

func (system) Call(_ context.Context, in *conclavev1.CallRequest) (*conclavev1.CallResponse, error) {
	if strings.HasPrefix(in.Path, "sys/instances/") && (in.Verb == "write" || in.Verb == "delete") {
		return new(conclavev1.CallResponse), nil
	}
	path, found := strings.CutPrefix(in.Path, "sys/internal/ui/mounts/")
	if !found {
		return nil, status.Of(fault.New(fault.Unimplemented, "the fake supports KV requests and logins, not %s; use clienttest instead", in.Path))
	}
	mount, _, _ := strings.Cut(path, "/")
	output, err := json.Marshal(map[string]any{"path": mount + "/", "type": "kv", "options": map[string]string{"version": "2"}})
	return &conclavev1.CallResponse{Output: output}, err
}
