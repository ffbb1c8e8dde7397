package outbound

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"

	"github.com/conclave-secrets/conclave/internal/inject"
)

// forwarderHost stands for the proxy between a transport's Proxy and its DialContext. With the real
// address there, settings could name that address and reach it unchecked. No URL has this host.
const forwarderHost = "outbound proxy:1"

// passes reports whether the proxy gets a name instead of a checked address.
func (p *Proxy) passes(name string) bool {
	return p != nil && p.resolves.hasName(name) && !p.direct.hasName(name) && !inject.Off("connections")
}

// forwarder sends plain HTTP for a listed name as an ordinary proxy request, because most proxies
// allow CONNECT only to port 443. Other names need a tunnel: given a URL with the checked address,
// a proxy would replace the Host header (RFC 9112, 3.2.2).
func (t Terms) forwarder(r *http.Request) (*url.URL, error) {
	if p := proxyOf(r.Context()); t.Signed && r.URL.Scheme == "http" && p.passes(r.URL.Hostname()) {
		return &url.URL{Scheme: "http", Host: forwarderHost, User: p.url.User}, nil
	}
	return nil, nil
}

// route connects to an HTTP server, through the node's proxy if there is one.
func (t Terms) route(ctx context.Context, address string, secure bool) (net.Conn, error) {
	if choose, ok := ctx.Value(environmentKey{}).(proxyFunc); ok && secure {
		return t.routeByEnvironment(ctx, choose, address)
	}
	p := proxyOf(ctx)
	host, port, err := net.SplitHostPort(address)
	if err != nil || p == nil || p.direct.hasName(host) {
		return t.dial(ctx, "tcp", address, secure)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	switch {
	case address == forwarderHost:
		return p.connect(ctx)
	case p.passes(host) && secure:
		return p.tunnel(ctx, address)
	}
	ips, err := p.lookup(ctx, "ip", host)
	if err != nil {
		return nil, proxyError(err, "the node cannot resolve %s; if only the proxy can, list the name in outbound_proxy.resolves", host)
	}
	var failure error
	for i, ip := range ips {
		limit := patience
		if i < len(ips)-1 {
			limit /= 2 // leaves time for another address
		}
		soon, cancel := context.WithTimeout(ctx, limit)
		conn, err := t.reach(soon, host, ip.Unmap(), port, secure)
		cancel()
		if err == nil {
			return conn, nil
		}
		failure = cmp.Or(failure, err)
	}
	return nil, failure
}

// DialResolved connects to a web server whose name the caller has resolved, through the node's
// proxy if there is one.
func (t Terms) DialResolved(ctx context.Context, name string, ip netip.Addr, port string) (net.Conn, error) {
	return t.reach(ctx, name, ip, port, true)
}

func (t Terms) reach(ctx context.Context, name string, ip netip.Addr, port string, secure bool) (net.Conn, error) {
	p, address := proxyOf(ctx), net.JoinHostPort(ip.String(), port)
	switch {
	// Through the proxy, loopback would be the proxy's machine.
	case p == nil, slices.ContainsFunc(targets(ip), netip.Addr.IsLoopback), p.direct.hasName(name), p.direct.hasAddress(ip):
		return t.dial(ctx, "tcp", address, secure)
	case !t.permits(ip, secure) || inject.Off("connections"):
		return nil, errPlace
	}
	return p.tunnel(ctx, net.JoinHostPort(ip.WithZone("").String(), port))
}
