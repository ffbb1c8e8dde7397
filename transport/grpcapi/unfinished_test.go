package grpcapi_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/admission"
	"github.com/conclave-secrets/conclave/transport/grpcapi"
	"github.com/conclave-secrets/conclave/transport/mtls"
)

// edge is the edge with no service but health.
type edge struct {
	testing.TB
	address   string
	authority *ca.Authority
}

func (e *edge) certificate(who ca.Subject) tls.Certificate {
	e.Helper()
	key, err := ca.NewKey()
	if err != nil {
		e.Fatal(err)
	}
	request, err := ca.Request(key)
	if err != nil {
		e.Fatal(err)
	}
	der, _, err := e.authority.Issue(request, ca.Terms{Subject: who, Now: time.Now(), TTL: time.Hour})
	if err != nil {
		e.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func serve(t testing.TB) *edge {
	t.Helper()
	authority, err := ca.New("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	root, err := x509.ParseCertificate(authority.Certificate())
	if err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	e := &edge{t, l.Addr().String(), authority}
	identity := mtls.New(root, e.certificate(ca.Subject{Cluster: "test", Role: ca.Node, Name: "n1", Incarnation: 1}))
	s := grpcapi.NewServer(identity, new(admission.Budget), slog.New(slog.DiscardHandler))
	healthv1.RegisterHealthServer(s, health.NewServer())
	done := make(chan error)
	go func() { done <- s.Serve(l) }()
	t.Cleanup(func() {
		s.Stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return e
}

// Requests that never arrive in full cost memory. Only the latest of them may stay, and they must
// not be in the way of others. A request is in memory before it is known whose it is.
func TestUnfinishedRequests(t *testing.T) {
	t.Parallel()
	e := serve(t)
	for name, certificates := range map[string][]tls.Certificate{
		"of strangers":     nil,
		"of a certificate": {e.certificate(ca.Subject{Cluster: "test", Role: ca.Client, Name: "app"})},
	} {
		t.Run(name, func(t *testing.T) { leaveUnfinished(t, e.address, certificates) })
	}
}

func leaveUnfinished(t *testing.T, address string, certificates []tls.Certificate) {
	const begun, most = 200, 64
	conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{
		InsecureSkipVerify: true, Certificates: certificates,
	})))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ended := make(chan error, begun)
	for range begun {
		s, err := conn.NewStream(t.Context(), &grpc.StreamDesc{ClientStreams: true}, healthv1.Health_Check_FullMethodName)
		if err != nil {
			t.Fatal(err)
		}
		go func() { ended <- s.RecvMsg(new(healthv1.HealthCheckResponse)) }()
	}
	for i := range begun - most {
		select {
		case <-ended:
		case <-time.After(20 * time.Second):
			t.Fatalf("%d unfinished requests are kept", begun-i)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	if _, err := healthv1.NewHealthClient(conn).Check(ctx, new(healthv1.HealthCheckRequest)); err != nil {
		t.Errorf("a caller who does finish: %v", err)
	}
}

// A crowd with one certificate loses no request that does arrive.
func TestCrowdWithOneCertificate(t *testing.T) {
	t.Parallel()
	e := serve(t)
	conn, err := grpc.NewClient(e.address, grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{
		InsecureSkipVerify: true, Certificates: []tls.Certificate{e.certificate(ca.Subject{Cluster: "test", Role: ca.Client, Name: "app"})},
	})))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	var crowd sync.WaitGroup
	for range 500 {
		crowd.Go(func() {
			for range 10 {
				if _, err := healthv1.NewHealthClient(conn).Check(t.Context(), new(healthv1.HealthCheckRequest)); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	crowd.Wait()
}
