package outbound

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"testing"
)

// The proxy only records its requests, and forwards nothing.
func TestWhatTheProxyIsAsked(t *testing.T) {
	t.Parallel()
	asked := make(chan string, 9)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if direct := r.RequestURI == "/"; direct == (r.Header.Get("Proxy-Authorization") == "Basic dTpw") {
			t.Errorf("%s: the password is missing, or was sent to a server", r.RequestURI)
		}
		asked <- r.Method + " " + r.RequestURI
		w.WriteHeader(http.StatusForbidden)
	}))
	defer server.Close()
	p, err := NewProxy(server.URL, url.UserPassword("u", "p"), nil, []string{"*.Listed.test"})
	if err != nil {
		t.Fatal(err)
	}
	p.lookup = func(_ context.Context, _, host string) ([]netip.Addr, error) {
		known := map[string]string{"local.test": "127.0.0.1", "blocked.test": "0.0.0.0"}
		return []netip.Addr{netip.MustParseAddr(cmp.Or(known[host], "192.0.2.1"))}, nil
	}
	ctx, local := (&Network{Proxy: p}).Context(t.Context()), strings.Replace(server.URL, "127.0.0.1", "local.test", 1)
	for _, c := range []struct {
		terms                     Terms
		address, request, message string
	}{
		{Terms{}, "https://unlisted.test", "CONNECT 192.0.2.1:443", "outbound_proxy.resolves"},
		{Terms{}, "https://a.listed.test", "CONNECT a.listed.test:443", "denies"},
		{Terms{Signed: true}, "http://a.listed.test/crl", "GET http://a.listed.test/crl", "403"},
		{Terms{Signed: true}, "http://unlisted.test/crl", "CONNECT 192.0.2.1:80", "denies"},
		{Terms{Loopback: true}, "http://a.listed.test", "", "blocked"},
		{Terms{}, "https://blocked.test", "", "blocked"},
		{Terms{Loopback: true}, local, "GET /", "403"},
		{Terms{Signed: true}, local, "", "blocked"}, // although an idle connection exists
	} {
		_, err := c.terms.Get(ctx, c.address)
		request := ""
		if len(asked) > 0 {
			request = <-asked
		}
		if request != c.request || err == nil || !strings.Contains(err.Error(), c.message) {
			t.Errorf("%+v: %q, %v", c, request, err)
		}
	}
}

func TestProxySettings(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"", "proxy:3128", "socks5://proxy:1", "http://proxy", "http://proxy:99999", "http://u:" + "hunter2" + "@proxy:1", "http://proxy:1/x.pac"} {
		if _, err := NewProxy(address, nil, nil, nil); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: %v", address, err)
		}
	}
	for _, name := range []string{"", "*", "*.", ".a.test", "a.test:443", "a,b", "10.0.0.1", "*.1", "0x7f000001"} {
		if _, err := NewProxy("http://proxy:1", nil, nil, []string{name}); err == nil {
			t.Errorf("%q was accepted", name)
		}
	}
	p, err := NewProxy("https://proxy:1/", nil, []string{"10.0.0.0/8", "fd00::1", "in.a.test"}, []string{"*.a.test"})
	if err != nil || p.passes("IN.a.test.") || !p.passes("out.a.test") || !p.direct.hasAddress(netip.MustParseAddr("10.1.2.3")) {
		t.Errorf("%+v, %v", p, err)
	}
}

func TestEachNodeReusesItsConnections(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.RemoteAddr) }))
	defer server.Close()
	first, second, connections := new(Network), new(Network), map[string]bool{}
	for _, n := range []*Network{first, second, first, second} {
		from, err := Terms{Loopback: true}.Get(n.Context(t.Context()), server.URL)
		if err != nil {
			t.Fatal(err)
		}
		connections[string(from)] = true
	}
	if len(connections) != 2 {
		t.Errorf("two nodes used %v", connections)
	}
}

func TestCommandTriesTheProxyFirst(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.NotFoundHandler())
	defer server.Close()
	for _, status := range []int{http.StatusOK, http.StatusForbidden} {
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }))
		t.Cleanup(proxy.Close)
		ctx := context.WithValue(t.Context(), environmentKey{}, proxyFunc(func(*http.Request) (*url.URL, error) { return url.Parse(proxy.URL) }))
		conn, err := Terms{Loopback: true}.route(ctx, server.Listener.Addr().String(), true)
		if err != nil {
			t.Fatal(err)
		}
		if proxied := "http://"+conn.RemoteAddr().String() == proxy.URL; proxied != (status == http.StatusOK) {
			t.Errorf("after status %d, proxied is %v", status, proxied)
		}
		_ = conn.Close()
	}
}
