package client_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/crypto/ca"
)

// fakeCluster has a CA and nodes that answer what a test wants.
type fakeCluster struct {
	t         testing.TB
	authority *ca.Authority
	listen    func() (net.Listener, error)
	dial      func(ctx context.Context, address string) (net.Conn, error)
}

// newLoopbackCluster returns a cluster whose nodes listen on TCP ports. Prefer newFakeCluster.
func newLoopbackCluster(t testing.TB) *fakeCluster {
	authority, err := ca.New("c1", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return &fakeCluster{t: t, authority: authority, listen: func() (net.Listener, error) { return net.Listen("tcp", "127.0.0.1:0") }}
}

// newFakeCluster returns a cluster whose network is in memory, for tests in virtual time.
func newFakeCluster(t testing.TB) *fakeCluster {
	f := newLoopbackCluster(t)
	var listeners sync.Map
	var count atomic.Int32
	f.listen = func() (net.Listener, error) {
		l := memoryListener{bufconn.Listen(1 << 16), &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1), Port: int(count.Add(1))}}
		listeners.Store(l.address.String(), l)
		return l, nil
	}
	f.dial = func(ctx context.Context, address string) (net.Conn, error) {
		l, ok := listeners.Load(address)
		if !ok {
			return nil, fmt.Errorf("nothing listens at %s", address)
		}
		return l.(memoryListener).DialContext(ctx)
	}
	return f
}

type memoryListener struct {
	*bufconn.Listener
	address net.Addr
}

func (l memoryListener) Addr() net.Addr { return l.address }

func (f *fakeCluster) pem() []byte { return ca.EncodeCertificates(f.authority.Certificate()) }

// identity issues a certificate and returns it with its key in PEM.
func (f *fakeCluster) identity(subject ca.Subject) (certificate, key []byte) {
	f.t.Helper()
	subject.Cluster = f.authority.Cluster()
	k, err := ca.NewKey()
	if err != nil {
		f.t.Fatal(err)
	}
	request, err := ca.Request(k)
	if err != nil {
		f.t.Fatal(err)
	}
	der, _, err := f.authority.Issue(request, ca.Terms{Subject: subject, Now: time.Now(), TTL: time.Hour})
	if err != nil {
		f.t.Fatal(err)
	}
	text, err := ca.EncodeKey(k)
	if err != nil {
		f.t.Fatal(err)
	}
	return ca.EncodeCertificates(der), text.Expose()
}

// client returns a client of the nodes, which prefers the first.
func (f *fakeCluster) client(config client.Config, nodes ...*fakeNode) *client.Client {
	f.t.Helper()
	config.CA, config.InOrder, config.Dial = f.pem(), true, f.dial
	for _, n := range nodes {
		config.Addresses = append(config.Addresses, n.address)
	}
	c, err := client.New(config)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = c.Close() })
	return c
}

// call is what a node has seen of a request.
type call struct {
	Method string
	Header metadata.MD
	Input  any
	Peer   string
}

// fakeNode answers unary calls by handle and watches by watch, and keeps what it was asked.
type fakeNode struct {
	conclavev1.UnimplementedKVServer
	conclavev1.UnimplementedSysServer
	conclavev1.UnimplementedGenericServer
	address string
	server  *grpc.Server
	health  *health.Server
	handle  func(ctx context.Context, c call) (any, error)
	watch   func(*conclavev1.WatchRequest, grpc.ServerStreamingServer[conclavev1.WatchEvent]) error

	cutOff   atomic.Bool // checks of quorumService get no response
	restores atomic.Int32

	forget bool // keep no calls
	mu     sync.Mutex
	calls  []call
}

func (f *fakeCluster) node(handle func(ctx context.Context, c call) (any, error)) *fakeNode {
	return f.nodeAs(ca.Subject{Role: ca.Node, Name: "n1", Incarnation: 1}, handle)
}

func (f *fakeCluster) nodeAs(subject ca.Subject, handle func(ctx context.Context, c call) (any, error)) *fakeNode {
	f.t.Helper()
	listener, err := f.listen()
	if err != nil {
		f.t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(f.identity(subject))
	if err != nil {
		f.t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(f.pem())
	n := &fakeNode{address: listener.Addr().String(), handle: handle, health: health.NewServer()}
	n.server = grpc.NewServer(
		grpc.Creds(credentials.NewTLS(&tls.Config{
			Certificates: []tls.Certificate{pair}, ClientCAs: roots, ClientAuth: tls.VerifyClientCertIfGiven, MinVersion: tls.VersionTLS13,
		})),
		grpc.InitialWindowSize(512<<10), grpc.InitialConnWindowSize(512<<10), // as real nodes: a growing window sends pings
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second}),
		grpc.UnaryInterceptor(n.intercept),
	)
	conclavev1.RegisterKVServer(n.server, n)
	conclavev1.RegisterSysServer(n.server, n)
	conclavev1.RegisterGenericServer(n.server, n)
	conclavev1.RegisterAuthServer(n.server, conclavev1.UnimplementedAuthServer{})
	healthv1.RegisterHealthServer(n.server, n.health)
	served := make(chan struct{})
	go func() {
		defer close(served)
		_ = n.server.Serve(listener)
	}()
	f.t.Cleanup(func() {
		n.server.Stop()
		<-served
	})
	return n
}

func (n *fakeNode) intercept(ctx context.Context, in any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if info.FullMethod == healthv1.Health_Check_FullMethodName {
		if in.(*healthv1.HealthCheckRequest).Service == quorumService && n.cutOff.Load() {
			<-ctx.Done()
		}
		return next(ctx, in)
	}
	c := call{Method: info.FullMethod, Input: in}
	c.Header, _ = metadata.FromIncomingContext(ctx)
	if !n.forget {
		n.mu.Lock()
		n.calls = append(n.calls, c)
		n.mu.Unlock()
	}
	return n.handle(ctx, c)
}

func (n *fakeNode) Watch(r *conclavev1.WatchRequest, s grpc.ServerStreamingServer[conclavev1.WatchEvent]) error {
	return n.watch(r, s)
}

// RestoreSnapshot answers after more than the time that a stream may be silent at its start. It
// needs virtual time.
func (n *fakeNode) RestoreSnapshot(s grpc.ClientStreamingServer[conclavev1.RestoreSnapshotRequest, conclavev1.RestoreSnapshotResponse]) error {
	for {
		if _, err := s.Recv(); err != nil {
			break
		}
	}
	n.restores.Add(1)
	<-time.After(6 * time.Second)
	return s.SendAndClose(&conclavev1.RestoreSnapshotResponse{Records: 1})
}

func (n *fakeNode) seen() []call {
	n.mu.Lock()
	defer n.mu.Unlock()
	return append([]call(nil), n.calls...)
}

// refusal is an error as nodes give it.
func refusal(code codes.Code, reason, message string) error {
	s, err := status.New(code, message).WithDetails(&conclavev1.Error{Reason: reason, Message: message, NoEffect: reason != "unknown"})
	if err != nil {
		panic(err)
	}
	return s.Err()
}

func put(version uint32) *conclavev1.PutResponse {
	return &conclavev1.PutResponse{Version: &conclavev1.Version{Version: version}}
}

func object(version uint32, json string) *conclavev1.GetResponse {
	return &conclavev1.GetResponse{
		Value:   &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(json)}},
		Version: &conclavev1.Version{Version: version},
	}
}
