// Package vaulthttp is the HTTP edge: Vault's API over the same core.
//
// Core's paths, fields and verbs are Vault's already, so most endpoints have no line here: the path
// below /v1/ is the path of the call, and what the routes answer is its data. Where an endpoint
// differs from its route, the route says so (engine.Vault). What is left are the rules of the wire
// (request.go, answer.go and refusals.go) and the endpoints that answer while the cluster is sealed
// (open.go).
package vaulthttp

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/discovery"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/transport/awsapi"
	"github.com/conclave-secrets/conclave/transport/limit"
	"github.com/conclave-secrets/conclave/transport/mtls"
	"github.com/conclave-secrets/conclave/transport/owncert"
	"github.com/conclave-secrets/conclave/transport/proxy"
)

// The limits of the edge are those of the gRPC edge.
const (
	maxBody   = 5 << 20
	maxHeader = 16 << 10
	maxForm   = 64 << 10 // these are read before anybody knows who calls
	maxTime   = time.Minute
	// Connections, of one address and together.
	maxFromOne, maxConnections = 2048, 8192
	// Of one connection of HTTP/2: requests at a time, and bytes that nobody has read yet.
	maxStreams, maxUnread = 100, 64 << 10
)

// Server serves Vault's API.
type Server struct {
	Core     *core.Core
	Identity *mtls.Identity
	// Ready reports whether this node answers requests.
	Ready  func() bool
	Logger *slog.Logger
	// Certified lets only those connect who have a certificate of the cluster.
	Certified bool
	// ForwardedFor names the proxies whose X-Forwarded-For header is read.
	ForwardedFor proxy.ForwardedFor
	// Console serves /ui/. It is nil if the console is off.
	Console http.Handler
	// Own replaces the certificate of Identity for its hostnames. It may be nil.
	Own *owncert.Source
	// Discovery describes the gRPC API. It may be nil.
	Discovery func() discovery.Document
	// Connections, if set, counts the port's connections.
	Connections *limit.Stats

	// public is set by RunPublic.
	public bool
	// forwarded counts the requests in progress of clients behind those proxies.
	forwarded limit.Places
	transit   transit
	// ending asks clients to use another connection for their next request.
	ending atomic.Bool
	// approvalModes caches approvalMode by route, because deriving a schema is slow.
	approvalModes sync.Map
}

// Run serves until ctx ends. Requests in progress get a moment to finish.
func (s *Server) Run(ctx context.Context, l net.Listener) error {
	settings := s.Identity.API
	if s.Certified {
		settings = s.Identity.Certified
	}
	config := mtls.WithTLS12(settings("h2", "http/1.1"))
	if s.Own != nil {
		config.GetCertificate = func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			return cmp.Or(s.Own.For(hello.ServerName), s.Identity.Certificate()), nil
		}
	}
	return s.run(ctx, config, func(h *http.Server) error {
		return h.ServeTLS(s.limited(l, maxFromOne, maxConnections, config), "", "")
	})
}

func (s *Server) run(ctx context.Context, config *tls.Config, serve func(*http.Server) error) error {
	s.forwarded.Each, s.forwarded.All = maxFromOne, maxConnections*maxStreams
	h := &http.Server{
		Handler: s, TLSConfig: config,
		MaxHeaderBytes: maxHeader, ReadHeaderTimeout: 10 * time.Second, ReadTimeout: maxTime, WriteTimeout: 2 * maxTime, IdleTimeout: 2 * time.Minute,
		HTTP2:    &http.HTTP2Config{MaxConcurrentStreams: maxStreams, MaxReceiveBufferPerConnection: maxUnread},
		ErrorLog: slog.NewLogLogger(s.Logger.Handler(), slog.LevelDebug), // strangers' broken handshakes
	}
	var open connections
	h.ConnState = open.note
	served := make(chan error, 1)
	go func() { served <- serve(h) }()
	select {
	case err := <-served:
		return err
	case <-ctx.Done():
	}
	s.ending.Store(true)
	open.end(h)
	if err := <-served; !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// ServeHTTP answers one request.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	x := &exchange{Server: s, w: w, r: r, id: state.NewID()}
	if s.ending.Load() {
		w.Header()["Connection"] = []string{"close"}
	}
	w.Header()["X-Request-Id"] = []string{x.id} // errors and empty answers have no other place for it
	defer func() {
		if p := recover(); p != nil {
			err := fault.Caught(p)
			s.Logger.Error("internal error while handling a request", "id", x.id, "cause", fault.Detail(err))
			x.fail(err)
		}
	}()
	done, err := x.identify()
	if err != nil {
		x.fail(err)
		return
	}
	defer done()
	defer x.leaveBudget()
	ctx, cancel := context.WithTimeout(r.Context(), maxTime)
	defer cancel()
	x.answer(ctx)
}

// exchange is a request with its answer.
type exchange struct {
	*Server
	w  http.ResponseWriter
	r  *http.Request
	id string
	// remote is the address of the client.
	remote string
	// endpoint is what answers, and tells how Vault's API shows it.
	endpoint mount.Endpoint
	// leave is set if the request has entered the budget for large requests.
	leave func()
}

func (x *exchange) answer(ctx context.Context) {
	if x.public {
		x.perform(ctx, x.publicRequest)
		return
	}
	if x.rejectGRPC() || x.console(ctx) || x.crossOrigin() {
		return
	}
	if awsapi.Serves(x.r) {
		x.serveAWS(ctx)
		return
	}
	if x.wantsHelp() {
		x.respond(x.help(ctx))
		return
	}
	if o, ok := open[x.r.URL.Path]; ok {
		o.serve(ctx, x)
		return
	}
	path := strings.TrimSuffix(strings.TrimPrefix(x.r.URL.Path, "/v1/"), "/")
	if gives, ok := snapshot.VaultPaths[path]; ok {
		x.archive(ctx, path, gives)
		return
	}
	x.perform(ctx, x.request)
}

// perform reads a request and sends core's response to it.
func (x *exchange) perform(ctx context.Context, read func(context.Context) (*core.Request, error)) {
	request, err := read(ctx)
	if err != nil {
		x.fail(err)
		return
	}
	results, err := x.do(ctx, request)
	if err != nil {
		if err = x.judge(&request.Ops[0], err); err != nil {
			x.refuse(&request.Ops[0], err)
			return
		}
		results = []core.Result{{}}
	}
	x.succeed(&request.Ops[0], results[0])
}

// connection tells who is at the other end.
func (x *exchange) connection(r *core.Request) {
	r.ID, r.Edge, r.Remote = x.id, "http", x.remote
	if shown := x.r.TLS.PeerCertificates; len(shown) > 0 {
		r.Certificate, r.Chain = shown[0], shown[1:]
	}
	if x.r.TLS.CurveID != tls.X25519MLKEM768 {
		r.Edge = "http, classical key exchange" // who records it today may read it one day
	}
}
