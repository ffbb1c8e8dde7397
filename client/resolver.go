package client

import (
	"context"
	"crypto/sha256"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/resolver"

	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Target is what grpc.NewClient takes together with DialOptions.
const Target = scheme + ":///cluster"

const (
	scheme = "conclave"
	// checkEvery is how often a resolver checks the node that it has named.
	checkEvery = time.Second
)

// DialOptions are for programs that need a grpc.ClientConn of their own, such as for interceptors:
//
//	options, err := client.DialOptions(config)
//	...
//	conn, err := grpc.NewClient(client.Target, options...)
//
// They have the TLS and the identity of the config, and a resolver that keeps the connection at the
// nearest node that serves. Failed calls are not repeated, and calls that are under way when a node
// falls silent wait for their deadline. Client.Conn takes care of both.
func DialOptions(config Config) ([]grpc.DialOption, error) {
	c, err := New(config)
	if err != nil {
		return nil, err
	}
	n := c.nodes // for its trust and identity, which need no connection
	return []grpc.DialOption{
		grpc.WithResolvers(builder{config}),
		grpc.WithContextDialer(config.dial),
		grpc.WithTransportCredentials(credentials.NewTLS(n.tls(new(link)))),
		grpc.WithPerRPCCredentials(caller{n}),
		grpc.WithKeepaliveParams(keepAlive),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxAnswer)),
		proofOption(&config),
	}, c.Close()
}

// caller gives each call the token and the headers of a config.
type caller struct{ nodes *nodes }

func (c caller) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	headers := map[string]string{}
	for i := 0; i < len(c.nodes.headers); i += 2 {
		headers[c.nodes.headers[i]] = c.nodes.headers[i+1]
	}
	token, err := c.nodes.currentToken()
	if token != "" {
		headers["authorization"] = "Bearer " + token
	}
	return headers, err
}

func (caller) RequireTransportSecurity() bool { return true }

type builder struct{ config Config }

func (builder) Scheme() string { return scheme }

func (b builder) Build(_ resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions) (resolver.Resolver, error) {
	b.config.FailFast = true
	n, err := newNodes(&b.config)
	if err != nil {
		return nil, err
	}
	r := &nodeResolver{nodes: n, conn: conn, wake: make(chan struct{}, 1)}
	n.tasks.Go(r.run)
	return r, nil
}

// nodeResolver names one node at a time. Given several, gRPC would stay with the one that it is
// connected to, however far or silent it is.
type nodeResolver struct {
	nodes *nodes
	conn  resolver.ClientConn
	wake  chan struct{} // 1: gRPC has lost its connection
	named *node
	shown string // the certificate that the caller had then
}

func (r *nodeResolver) run() {
	for ctx := r.nodes.ctx; ctx.Err() == nil; {
		if err := r.nodes.prepare(ctx); err == nil {
			r.follow(ctx)
		} else if !errors.Is(err, ErrCanceled) {
			r.conn.ReportError(err)
		}
		select {
		case <-time.After(checkEvery):
		case <-r.wake:
			sleep.For(ctx, checkEvery/10) // all nodes may refuse at once
		case <-ctx.Done():
		}
	}
}

// follow names the current node, checks it, and names another if it fails and another is well.
func (r *nodeResolver) follow(ctx context.Context) {
	n := r.nodes
	m := n.choose(read)
	r.name(m)
	doubt := time.AfterFunc(doubtAfter, func() { n.survey(m) })
	result := m.check(ctx, patience)
	if doubt.Stop(); result == well || ctx.Err() != nil {
		return
	}
	n.mu.Lock()
	m.failed = time.Now()
	n.mu.Unlock()
	if result == silent {
		n.leave(m)
	} else { // all may be sealed, and to take turns would only cost connections
		n.survey(m)
		n.reconsider()
	}
	r.name(n.current.Load())
}

// name tells gRPC the node. A connection keeps the certificate that it began with, so a renewed one
// makes it another address: gRPC then connects anew, and lets the calls under way end.
func (r *nodeResolver) name(m *node) {
	shown := r.shown
	if identity, err := r.nodes.identity(); err == nil && len(identity.Certificate) > 0 {
		shown = string(identity.Certificate[0])
	}
	if m == r.named && shown == r.shown {
		return
	}
	r.named, r.shown = m, shown
	address := resolver.Address{Addr: m.address, ServerName: m.address, Attributes: attributes.New(certificateOf{}, sha256.Sum256([]byte(shown)))}
	_ = r.conn.UpdateState(resolver.State{Addresses: []resolver.Address{address}}) // gRPC calls ResolveNow if it cannot connect
}

type certificateOf struct{}

func (r *nodeResolver) ResolveNow(resolver.ResolveNowOptions) {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

func (r *nodeResolver) Close() { _ = r.nodes.close() }
