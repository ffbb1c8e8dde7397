package outbound

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testguard"
)

// Proxy is an HTTP proxy with its exceptions.
type Proxy struct {
	url              *url.URL
	direct, resolves hosts
	lookup           func(ctx context.Context, network, host string) ([]netip.Addr, error)
}

// NewProxy validates the settings of a proxy. The hosts in direct bypass it. The names in resolves
// are passed to it, so their addresses are not checked.
func NewProxy(address string, user *url.Userinfo, direct, resolves []string) (*Proxy, error) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || len(u.Path) > 1 || strings.ContainsAny(address, "?#@") {
		return nil, errors.New("url must have the form http://HOST:PORT or https://HOST:PORT, without credentials")
	}
	if port, err := strconv.ParseUint(u.Port(), 10, 16); err != nil || port == 0 {
		return nil, errors.New("url must have a port from 1 to 65535, as in http://proxy.example.com:3128")
	}
	u.User = user
	p := &Proxy{url: u, lookup: testguard.Resolver().LookupNetIP}
	for _, entry := range direct {
		if !p.direct.addRange(entry) && !p.direct.addName(entry) {
			return nil, fmt.Errorf("direct has %q; use a host name, *.DOMAIN, an IP address or a CIDR block", entry)
		}
	}
	for _, entry := range resolves {
		if !p.resolves.addName(entry) {
			return nil, fmt.Errorf("resolves has %q; use a host name or *.DOMAIN", entry)
		}
	}
	return p, nil
}

// connect opens a connection to the proxy itself. The operator chose it, so any address is allowed.
func (p *Proxy) connect(ctx context.Context) (conn net.Conn, err error) {
	if err := testguard.Check(p.url.Hostname()); err != nil {
		return nil, err
	}
	dialer := &net.Dialer{Timeout: patience}
	if p.url.Scheme == "https" {
		conn, err = (&tls.Dialer{NetDialer: dialer}).DialContext(ctx, "tcp", p.url.Host)
	} else {
		conn, err = dialer.DialContext(ctx, "tcp", p.url.Host)
	}
	if err != nil {
		return nil, proxyError(err, "cannot connect to the proxy; check outbound_proxy.url")
	}
	return conn, nil
}

// ProxyError is a failure on the way through the proxy. Its message has nothing that a server sent.
type ProxyError struct{ error }

func (e ProxyError) Unwrap() error { return e.error }

func proxyError(cause error, format string, args ...any) error {
	return ProxyError{fault.Wrap(cause, fault.Unavailable, format, args...)}
}

// tunnel asks the proxy for a connection to a host and port.
func (p *Proxy) tunnel(ctx context.Context, target string) (net.Conn, error) {
	conn, err := p.connect(ctx)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(ctx, func() { _ = conn.Close() })
	status, err := p.request(conn, target)
	switch {
	case !stop() || err != nil:
		err = proxyError(cmp.Or(ctx.Err(), err), "the proxy did not respond to CONNECT; check outbound_proxy.url and the proxy's log")
	case status == http.StatusProxyAuthRequired || status == http.StatusUnauthorized:
		err = proxyError(nil, "the proxy responded with status %d; check outbound_proxy.username and password_file, and restart the node after a change", status)
	case status == http.StatusForbidden:
		err = proxyError(nil, "the proxy denies the connection; if it allows hosts by name, list the name in outbound_proxy.resolves")
	case status/100 != 2:
		err = proxyError(nil, "the proxy cannot reach the server (status %d); list internal servers in outbound_proxy.direct", status)
	default:
		return conn, nil
	}
	_ = conn.Close()
	return nil, err
}

func (p *Proxy) request(conn net.Conn, target string) (status int, _ error) {
	r := &http.Request{Method: http.MethodConnect, URL: &url.URL{Opaque: target}, Host: target, Header: http.Header{}}
	if user := p.url.User; user != nil {
		password, _ := user.Password()
		r.Header.Set("Proxy-Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user.Username()+":"+password)))
	}
	if err := r.Write(conn); err != nil {
		return 0, err
	}
	// The buffer swallows nothing, because in HTTP and TLS the client speaks first.
	response, err := http.ReadResponse(bufio.NewReader(io.LimitReader(conn, 64<<10)), r) //nolint:bodyclose // the body is the tunnel
	if err != nil {
		return 0, err
	}
	return response.StatusCode, nil
}
