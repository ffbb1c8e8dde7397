package web

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/consolelink"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// Local serves the console on loopback to one browser, with the identity of a connection.
//
// Other users of the host can connect to the port, and browsers send a host's cookies to all its
// ports. So the host name is random, and the URL that starts the session works once.
type Local struct {
	conn                 grpc.ClientConnInterface
	namespace            string
	listeners            []net.Listener
	host, ticket, cookie string
	entered              atomic.Bool
	// active has a value after each request of the person. End stops Serve.
	active chan struct{}
	ended  context.Context
	end    context.CancelFunc
}

// ErrIdle is why Serve returns if the console was not used.
var ErrIdle = fmt.Errorf("the console was idle for %s", span.String(idleTimeout))

// Listen opens a port, or any free one for 0. The connection must have no namespace of its own.
func Listen(conn grpc.ClientConnInterface, namespace string, port uint16) (*Local, error) {
	listeners, err := listenOnLoopback(port)
	if err != nil {
		return nil, err
	}
	l := &Local{conn: conn, namespace: namespace, listeners: listeners, ticket: rand.Text(), cookie: rand.Text(), active: make(chan struct{}, 1)}
	l.host = fmt.Sprintf("%s.localhost:%d", strings.ToLower(rand.Text()), listeners[0].Addr().(*net.TCPAddr).Port)
	l.ended, l.end = context.WithCancel(context.Background())
	return l, nil
}

// listenOnLoopback takes the port for IPv6 too. Browsers try that first, so another user who held
// it would receive the URL.
func listenOnLoopback(port uint16) (_ []net.Listener, err error) {
	for range 10 {
		var v4, v6 net.Listener
		if v4, err = net.Listen("tcp4", fmt.Sprintf("127.0.0.1:%d", port)); err != nil {
			break
		}
		if v6, err = net.Listen("tcp6", fmt.Sprintf("[::1]:%d", v4.Addr().(*net.TCPAddr).Port)); err == nil {
			return []net.Listener{v4, v6}, nil
		}
		probe, noIPv6 := net.Listen("tcp6", "[::1]:0")
		if noIPv6 != nil {
			return []net.Listener{v4}, nil
		}
		_, _ = probe.Close(), v4.Close()
	}
	return nil, fmt.Errorf("%w; choose another port with --port", err)
}

// URL starts the session. It is a secret until it is used.
func (l *Local) URL() string { return "http://" + l.host + root + link("enter", "ticket", l.ticket) }

// Serve returns when the person signs out, the console is idle, or ctx ends. Sign may be nil.
func (l *Local) Serve(ctx context.Context, sign Signer) error {
	server := &http.Server{Handler: &console{entrance: l, sign: sign}, ReadHeaderTimeout: 10 * time.Second, IdleTimeout: time.Minute}
	failed := make(chan error, len(l.listeners))
	for _, listener := range l.listeners {
		go func() { failed <- server.Serve(listener) }()
	}
	defer func() {
		grace, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_, _ = server.Shutdown(grace), server.Close()
	}()
	// Timers stand still while a laptop sleeps, and the wall clock does not.
	for last := time.Now().Round(0); time.Since(last) < idleTimeout; {
		select {
		case <-l.active:
			last = time.Now().Round(0)
		case <-time.After(time.Second):
		case err := <-failed:
			return err
		case <-l.ended.Done():
			return nil
		case <-ctx.Done():
			return nil
		}
	}
	return ErrIdle
}

func (l *Local) acceptsHost(host string) bool                   { return sameSecret(host, l.host) }
func (l *Local) connect(*http.Request) grpc.ClientConnInterface { return l.conn }

// withIdempotencyKey replaces the random key that the SDK's connection would send.
func (*Local) withIdempotencyKey(ctx context.Context, key string) context.Context {
	return client.WithIdempotencyKey(ctx, key)
}

func sameSecret(a, b string) bool { return subtle.ConstantTimeCompare([]byte(a), []byte(b)) == 1 }

func (l *Local) public(page string) handler {
	if page != "enter" {
		return nil
	}
	return func(r *request) (*view.Page, error) {
		if !sameSecret(r.query.Get("ticket"), l.ticket) || l.entered.Swap(true) {
			return nil, fault.New(fault.Unauthenticated, "this link works only once")
		}
		r.setCookie(sessionCookie, []byte(l.cookie))
		r.location = consolelink.Base(l.namespace)
		return nil, nil
	}
}

func (l *Local) resume(r *request) error {
	if !sameSecret(string(r.cookie(sessionCookie)), l.cookie) || l.ended.Err() != nil {
		return errNoSession
	}
	if !r.isPoll() {
		select {
		case l.active <- struct{}{}:
		default:
		}
	}
	return nil
}

const runAgain = "To start a new session, run conclave ui in a terminal."

func (l *Local) reject(r *request, cause error) (*view.Page, error) {
	r.status = http.StatusForbidden
	return &view.Page{Title: "No session", Lead: runAgain, Blocks: []view.Block{problem(cause)}}, nil
}

func (l *Local) signOut(r *request) (*view.Page, error) {
	l.end()
	r.setCookie(sessionCookie, nil)
	return &view.Page{Title: "Signed out", Lead: "The CLI is still logged in. " + runAgain}, nil
}
