package outbound

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"net/url"

	"github.com/conclave-secrets/conclave/internal/inject"
)

type (
	environmentKey struct{}
	proxyFunc      func(*http.Request) (*url.URL, error)
)

// WithEnvironmentProxy returns a context whose requests honor HTTPS_PROXY and NO_PROXY. The proxy
// resolves the names, so it is for commands and never for a node.
func WithEnvironmentProxy(ctx context.Context) context.Context {
	return context.WithValue(ctx, environmentKey{}, proxyFunc(http.ProxyFromEnvironment))
}

// routeByEnvironment connects directly if the proxy fails. Release 0.3.0 ignored the variables, so
// NO_PROXY may lack an internal server.
func (t Terms) routeByEnvironment(ctx context.Context, choose proxyFunc, address string) (net.Conn, error) {
	chosen, _ := choose(&http.Request{URL: &url.URL{Scheme: "https", Host: address}})
	ports := map[string]string{"http": "80", "https": "443"}
	if chosen == nil || ports[chosen.Scheme] == "" || inject.Off("connections") {
		return t.dial(ctx, "tcp", address, true)
	}
	u := *chosen
	u.Host = net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), ports[u.Scheme]))
	soon, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	if conn, err := (&Proxy{url: &u}).tunnel(soon, address); err == nil {
		return conn, nil
	}
	conn, err := t.dial(ctx, "tcp", address, true)
	if err != nil {
		return nil, proxyError(err, "cannot connect through the proxy %s or directly; check HTTPS_PROXY and the proxy's log", u.Host)
	}
	return conn, nil
}
