// Package proxy finds the client's address when a trusted proxy stands between a client and a node.
//
// The proxy reports the address in a PROXY protocol header at the start of a connection, or in the
// X-Forwarded-For header of a request. Neither is read from any other address.
package proxy

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/pires/go-proxyproto"
	"golang.org/x/time/rate"

	"github.com/conclave-secrets/conclave/transport/limit"
)

// Trusted are the networks of the proxies that may report a client's address.
type Trusted []netip.Prefix

// Has reports whether an address with a port is that of a trusted proxy.
func (t Trusted) Has(remote string) bool {
	if len(t) == 0 {
		return false
	}
	at, err := netip.ParseAddrPort(remote)
	ip := at.Addr().Unmap().WithZone("")
	return err == nil && slices.ContainsFunc(t, func(p netip.Prefix) bool { return p.Contains(ip) })
}

const (
	// A proxy sends its header as soon as it has connected.
	headerTimeout = 10 * time.Second
	// Connections that wait for their header, per proxy and in total.
	maxWaitingEach, maxWaiting = 2048, 4096
)

// Listen returns a listener whose connections from trusted proxies have the remote address that
// their PROXY protocol header names. Other connections are passed on unread.
//
// A trusted proxy must send the header. If it were optional, a client behind a proxy that sends
// none could send its own.
func Listen(l net.Listener, trusted Trusted, logger *slog.Logger) net.Listener {
	if len(trusted) == 0 {
		return l
	}
	ctx, stop := context.WithCancel(context.Background())
	p := &listener{Listener: l, logger: logger, stop: stop, closed: ctx.Done(), ready: make(chan accepted)}
	p.warn.Interval = time.Minute
	p.work.Go(func() { p.run(ctx, trusted) })
	return p
}

// listener reads each header in a goroutine of its own. The library's listener reads it in
// RemoteAddr, which the connection limits call in the accept loop: one silent connection would
// block all others.
type listener struct {
	net.Listener
	logger *slog.Logger
	stop   context.CancelFunc
	closed <-chan struct{}
	ready  chan accepted
	work   sync.WaitGroup
	warn   rate.Sometimes
}

type accepted struct {
	conn net.Conn
	err  error
}

func (l *listener) run(ctx context.Context, trusted Trusted) {
	waiting := limit.Places{Each: maxWaitingEach, All: maxWaiting}
	for ctx.Err() == nil {
		c, err := l.Listener.Accept()
		if err != nil || !trusted.Has(c.RemoteAddr().String()) {
			l.deliver(c, err)
			continue
		}
		host, _, _ := net.SplitHostPort(c.RemoteAddr().String()) // Has parsed it
		leave := waiting.Enter(host)
		if leave == nil {
			_ = c.Close()
			continue
		}
		l.work.Go(func() {
			defer leave()
			client, err := readHeader(ctx, c)
			if err == nil {
				l.deliver(client, nil)
				return
			}
			_ = c.Close()
			if !errors.Is(err, errSilent) && ctx.Err() == nil {
				l.warn.Do(func() {
					l.logger.Warn("rejected a connection from a trusted proxy without a valid PROXY protocol header", "proxy", host, "listener", l.Addr().String())
				})
			}
		})
	}
}

func (l *listener) deliver(c net.Conn, err error) {
	select {
	case l.ready <- accepted{c, err}:
	case <-l.closed:
		if c != nil {
			_ = c.Close()
		}
	}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case a := <-l.ready:
		return a.conn, a.err
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.stop()
	err := l.Listener.Close()
	l.work.Wait()
	return err
}

// errSilent is for connections that send nothing, as TCP health checks do.
var errSilent = errors.New("the connection sent nothing")

func readHeader(ctx context.Context, c net.Conn) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, headerTimeout)
	defer cancel()
	keep := context.AfterFunc(ctx, func() { _ = c.Close() })
	r := bufio.NewReaderSize(c, 256)
	if _, err := r.Peek(1); err != nil {
		return nil, errSilent
	}
	prepare(r)
	header, err := proxyproto.Read(r)
	if err != nil {
		return nil, err
	}
	if !keep() {
		return nil, ctx.Err()
	}
	// A local connection is the proxy's own, such as a health check. A Unix socket has no address.
	if header.Command.IsLocal() || header.TransportProtocol == proxyproto.UnixStream {
		return &conn{c, r, c.RemoteAddr()}, nil
	}
	source, _, ok := header.TCPAddrs()
	if !ok {
		return nil, errors.New("the header names no TCP client")
	}
	return &conn{c, r, source}, nil
}

// prepare makes the library accept two valid headers that it would reject. The library reports read
// errors.
func prepare(r *bufio.Reader) {
	const maxVersion1 = 107
	switch first, _ := r.Peek(1); first[0] {
	case proxyproto.SIGV1[0]: // the library requires the whole line to be in the buffer
		for n := 1; n <= maxVersion1; n++ {
			if line, err := r.Peek(n); err != nil || line[n-1] == '\n' {
				return
			}
		}
	case proxyproto.SIGV2[0]: // an unspecified client is the same as UNKNOWN in version 1
		start, _ := r.Peek(len(proxyproto.SIGV2) + 2) // refers to the buffer
		if rest, ok := bytes.CutPrefix(start, proxyproto.SIGV2); ok && bytes.Equal(rest, []byte{byte(proxyproto.PROXY), byte(proxyproto.UNSPEC)}) {
			rest[0] = byte(proxyproto.LOCAL)
		}
	}
}

type conn struct {
	net.Conn
	rest   io.Reader // what follows the header
	remote net.Addr
}

func (c *conn) Read(b []byte) (int, error) { return c.rest.Read(b) }
func (c *conn) RemoteAddr() net.Addr       { return c.remote }
