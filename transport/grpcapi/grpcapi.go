// Package grpcapi is the gRPC edge. A method is a line: where in core's paths the call goes, and
// with what verb.
package grpcapi

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/stale"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/admission"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/transport/limit"
	"github.com/conclave-secrets/conclave/transport/mtls"
	"github.com/conclave-secrets/conclave/transport/status"
)

// The limits of the edge. A state transaction holds 4 MiB, so no useful request is larger than
// maxMessage.
const (
	maxMessage = 5 << 20
	maxHeader  = 16 << 10
	maxStreams = 1024 // a connection
	// window is how much of a connection may be under way. A client hears of each quarter that has
	// arrived, so from 64 KiB a second on it knows within two seconds that the node is there. With
	// a window that grows by itself it does not. Requests take as many round trips as they have
	// windows.
	window      = 512 << 10
	maxDeadline = time.Minute
	// Connections, of one address and together. Many clients may stand behind one address.
	maxFromOne, maxConnections = 2048, 8192
)

// Server serves the public API.
type Server struct {
	Core     *core.Core
	Identity *mtls.Identity
	// Ready reports whether this node answers requests.
	Ready func() bool
	// Confirm returns nil once this node has shown that it could serve a linearizable read.
	Confirm func(context.Context) error
	// Nodes, if set, returns the API addresses of the cluster's nodes.
	Nodes  func() []string
	Logger *slog.Logger
	// Connections, if set, counts the port's connections.
	Connections *limit.Stats
}

// Run serves until ctx ends. Calls in progress get a moment to finish.
func (s *Server) Run(ctx context.Context, l net.Listener) error {
	g := NewServer(s.Identity, &s.Core.Budget, s.Logger)
	status.Register(g, conclavev1.KV_ServiceDesc, &kv{s})
	status.Register(g, conclavev1.Subscriptions_ServiceDesc, &subscriptions{s})
	status.Register(g, conclavev1.Sys_ServiceDesc, &sys{s})
	status.Register(g, conclavev1.Auth_ServiceDesc, &auth{s})
	status.Register(g, conclavev1.Generic_ServiceDesc, &generic{s})
	status.Register(g, conclavev1.Transit_ServiceDesc, &transit{s})
	h := health.NewServer()
	healthv1.RegisterHealthServer(g, quorumHealth{h, s.Confirm})
	s.registerReflection(g)

	ctx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	go func() {
		defer close(done)
		s.watchHealth(ctx, h)
		finish(g)
	}()
	err := g.Serve(limit.Port{Each: maxFromOne, All: maxConnections, Logger: s.Logger, Stats: s.Connections}.Listen(l))
	stopped := ctx.Err() != nil
	cancel()
	<-done
	if stopped {
		return nil
	}
	return err
}

// NewServer returns a server with the limits of the edge and no services.
func NewServer(identity *mtls.Identity, budget *admission.Budget, logger *slog.Logger) *grpc.Server {
	return grpc.NewServer(append(status.Options(logger),
		grpc.Creds(queueHandshakes(credentials.NewTLS(identity.API("h2")))),
		grpc.MaxRecvMsgSize(maxMessage), grpc.MaxHeaderListSize(maxHeader), grpc.MaxConcurrentStreams(maxStreams),
		grpc.InitialWindowSize(window), grpc.InitialConnWindowSize(window),
		grpc.ReadBufferSize(0), // TLS has its own buffer, and this one would cost each idle client 32 KiB
		grpc.ConnectionTimeout(10*time.Second),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: time.Minute, Timeout: 20 * time.Second}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 5 * time.Second, PermitWithoutStream: true}),
		grpc.InTapHandle((&unfinished{own: identity.Own, receipts: map[string][]*receipt{}}).admit),
		grpc.ForceServerCodecV2(deferringCodec{status.Codec()}),
		grpc.ChainUnaryInterceptor(patient, withinBudget(budget)),
		grpc.ChainStreamInterceptor(func(srv any, s grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
			return next(srv, limitedStream{arrival{s}})
		}),
	)...)
}

func (s *Server) watchHealth(ctx context.Context, h *health.Server) {
	for {
		state := healthv1.HealthCheckResponse_NOT_SERVING
		if s.Ready() {
			state = healthv1.HealthCheckResponse_SERVING
		}
		h.SetServingStatus("", state)
		if !sleep.About(ctx, 250*time.Millisecond) {
			h.Shutdown()
			return
		}
	}
}

func finish(g *grpc.Server) {
	graceful := make(chan struct{})
	go func() {
		defer close(graceful)
		g.GracefulStop()
	}()
	select {
	case <-graceful:
	case <-time.After(300 * time.Millisecond): // watches never end by themselves
		g.Stop()
		<-graceful
	}
}

// patient bounds the time of a call, once its request has arrived.
func patient(ctx context.Context, in any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if err := received(ctx); err != nil {
		return nil, err
	}
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > maxDeadline {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, maxDeadline)
		defer cancel()
	}
	return next(ctx, in)
}

// request reads who calls from the connection and the metadata of a call.
func request(ctx context.Context, ops ...core.Op) (*core.Request, error) {
	r := &core.Request{ID: state.NewID(), Edge: "grpc", Ops: ops}
	if p, ok := peer.FromContext(ctx); ok {
		r.Remote = p.Addr.String()
		if _, ok := p.Addr.(browserAddress); ok {
			r.Edge = "console"
		}
		if info, ok := p.AuthInfo.(credentials.TLSInfo); ok {
			if shown := info.State.PeerCertificates; len(shown) > 0 {
				r.Certificate, r.Chain = shown[0], shown[1:]
			}
			if info.State.CurveID != tls.X25519MLKEM768 {
				r.Edge += ", classical key exchange" // who records it today may read it one day
			}
		}
	}
	var maxStale, overtakes, reason string
	for _, h := range []struct {
		name string
		into *string
	}{
		{"authorization", &r.Token},
		{"conclave-namespace", &r.Namespace},
		{"conclave-idempotency-key", &r.IdempotencyKey},
		{"conclave-overtakes", &overtakes},
		{"conclave-auth", &r.Method},
		{"conclave-instance", &r.Instance},
		{"conclave-role", &r.Role},
		{"conclave-max-stale", &maxStale},
		{"conclave-approval-reason", &reason},
	} {
		switch v := metadata.ValueFromIncomingContext(ctx, h.name); len(v) {
		case 0:
		case 1:
			*h.into = v[0]
		default:
			return nil, fault.New(fault.Invalid, "the header %s is given more than once", h.name)
		}
	}
	if r.Token != "" {
		scheme, token, ok := strings.Cut(r.Token, " ")
		if !ok || !strings.EqualFold(scheme, "Bearer") {
			return nil, fault.New(fault.Unauthenticated, `the authorization header must have the form "Bearer TOKEN"`)
		}
		r.Token = token
	}
	r.Overtakes = overtakes == "true"
	var err error
	if reason != "" {
		if r.Approval, err = approval.ParseOptions(approval.Repeat, reason); err != nil {
			return nil, err
		}
	}
	r.MaxStale, err = stale.ParseBound("the header conclave-max-stale", maxStale)
	return r, err
}

// do runs operations and tells the client which node leads, when this one had to ask it.
func (s *Server) do(ctx context.Context, ops ...core.Op) ([]core.Result, error) {
	r, err := request(ctx, ops...)
	if err != nil {
		return nil, err
	}
	return s.answer(ctx, r)
}

func (s *Server) answer(ctx context.Context, r *core.Request) ([]core.Result, error) {
	results, leader, err := s.Core.Do(ctx, r)
	if leader != "" {
		_ = grpc.SetHeader(ctx, metadata.Pairs("conclave-leader", leader))
	}
	if r.Age > 0 {
		_ = grpc.SetHeader(ctx, metadata.Pairs("conclave-stale-age", stale.Seconds(r.Age)))
	}
	s.listNodes(ctx, r)
	return results, err
}

// one runs one operation.
func one[Out proto.Message](ctx context.Context, s *Server, verb engine.Verb, path string, in proto.Message) (out Out, err error) {
	results, err := s.do(ctx, core.Op{Verb: verb, Path: path, Input: in})
	if err != nil {
		return out, err
	}
	out, ok := results[0].Output.(Out)
	if !ok {
		return out, fault.New(fault.Invalid, "this path returns a different response type; use 'conclave read' or 'conclave write', which accept any response")
	}
	// The warnings of an MFA requirement are for clients that cannot complete it.
	if login, ok := results[0].Output.(*conclavev1.LoginResponse); ok && login.GetMfaRequirement() == nil {
		sendWarnings(ctx, results[0].Warnings)
	}
	return out, nil
}

// sendWarnings is for a response without a field for warnings. It sends only the first ones,
// because many clients and proxies reject large headers.
func sendWarnings(ctx context.Context, warnings []string) {
	for _, warning := range warnings[:min(len(warnings), 4)] {
		_ = grpc.SetHeader(ctx, metadata.Pairs("conclave-warning-bin", fmt.Sprintf("%.300s", warning)))
	}
}
