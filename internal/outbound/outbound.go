// Package outbound asks servers that someone's settings name, such as the keys of an identity
// provider.
//
// Whoever may write such an address must not reach through it what only this machine can see. So
// the address is judged when it is dialled, after the name was looked up: loopback only when the
// settings say so, and the machine's own links and the clouds' metadata never. Redirects are not
// followed, and time, size and number are bounded.
package outbound

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/pemtext"
	"github.com/conclave-secrets/conclave/internal/testguard"
)

const (
	patience = 5 * time.Second
	maxBody  = 4 << 20
	// idleLimit is shorter than the time after which common load balancers drop a connection.
	idleLimit = 30 * time.Second
	// What is posted may have the server do something that takes a while. Its answer is short.
	postPatience = 30 * time.Second
	maxPosted    = 64 << 10
)

// Terms say how servers are reached. They compare, so they can be part of a key.
type Terms struct {
	// CA are the authorities that vouch for the server, in PEM; empty means those of the system.
	CA string
	// Loopback permits servers on this machine, which need no TLS.
	Loopback bool
	// Signed says that answers prove themselves, as revocation lists do, so that no server needs
	// TLS. It is also set where an operator has accepted plain HTTP.
	Signed bool
}

// Check finds what is wrong with an address before it is used.
func (t Terms) Check(address string) error {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" || u.User != nil || u.Fragment != "" || len(address) > 2048 {
		return fault.New(fault.Invalid, "a server address must have the form https://host/path")
	}
	if u.Scheme != "https" && !(u.Scheme == "http" && (t.Loopback || t.Signed)) {
		if ip, _ := netip.ParseAddr(u.Hostname()); u.Scheme == "http" && (ip.IsLoopback() || u.Hostname() == "localhost") {
			return fault.New(fault.Invalid, "a server address must start with https://; allow_loopback (--allow-loopback) permits http:// for loopback")
		}
		return fault.New(fault.Invalid, "a server address must start with https://; without TLS the server cannot be authenticated")
	}
	if ip, err := netip.ParseAddr(strings.Trim(u.Hostname(), "[]")); err == nil && !t.permits(ip, u.Scheme == "https") {
		return errPlace
	}
	_, err = t.roots()
	return err
}

var errPlace = fault.New(fault.Invalid, "this address is blocked: it is a local or cloud metadata address; allow_loopback (--allow-loopback) permits loopback")

func (t Terms) roots() (*x509.CertPool, error) {
	if t.CA == "" {
		return nil, nil
	}
	pool, ok := pemtext.Pool(t.CA)
	if !ok {
		return nil, fault.New(fault.Invalid, "the server's CA certificates must be in PEM format")
	}
	return pool, nil
}

// metadata are where clouds tell a machine its credentials, outside of the link-local ranges.
var metadata = []netip.Prefix{
	netip.MustParsePrefix("fd00:ec2::/32"),          // AWS: instances, and pods of EKS at ::23
	netip.MustParsePrefix("fd20:ce::254/128"),       // Google
	netip.MustParsePrefix("fd00:c1::a9fe:a9fe/128"), // Oracle
	netip.MustParsePrefix("192.0.0.192/32"),         // Oracle, Classic
	netip.MustParsePrefix("168.63.129.16/32"),       // Azure
	netip.MustParsePrefix("100.100.100.200/32"),     // Alibaba
	netip.MustParsePrefix("fd00:100::100:200/128"),
	netip.MustParsePrefix("fd00:42::42/128"),       // Scaleway
	netip.MustParsePrefix("fd00:a9fe:a9fe::1/128"), // Akamai
}

// embedding are IPv6 addresses that lead to an IPv4 address in them, and which of their bytes that
// has. A network chooses itself where its own NAT64 has them (RFC 6052, 2.2).
var embedding = []struct {
	prefix netip.Prefix
	at     [][4]int
}{
	{netip.MustParsePrefix("64:ff9b::/96"), [][4]int{{12, 13, 14, 15}}},                                                   // NAT64, RFC 6052
	{netip.MustParsePrefix("64:ff9b:1::/48"), [][4]int{{12, 13, 14, 15}, {9, 10, 11, 12}, {7, 9, 10, 11}, {6, 7, 9, 10}}}, // RFC 8215
	{netip.MustParsePrefix("2002::/16"), [][4]int{{2, 3, 4, 5}}},                                                          // 6to4, RFC 3056
}

// targets returns the addresses that another spelling of them can lead to.
func targets(ip netip.Addr) []netip.Addr {
	ip = ip.Unmap().WithZone("")
	for _, e := range embedding {
		if !e.prefix.Contains(ip) {
			continue
		}
		var all []netip.Addr
		for _, at := range e.at {
			b := ip.As16()
			v4 := netip.AddrFrom4([4]byte{b[at[0]], b[at[1]], b[at[2]], b[at[3]]})
			if len(all) == 0 || !nowhere.Contains(v4) { // zeros there say that the network has it elsewhere
				all = append(all, v4)
			}
		}
		return all
	}
	return []netip.Addr{ip}
}

var (
	nowhere    = netip.MustParsePrefix("0.0.0.0/8") // this machine, to some systems
	compatible = netip.MustParsePrefix("::/96")     // once a spelling of IPv4 addresses, RFC 4291
)

func (t Terms) permits(ip netip.Addr, secure bool) bool {
	return !slices.ContainsFunc(targets(ip), func(ip netip.Addr) bool { return !t.permitsTarget(ip, secure) })
}

func (t Terms) permitsTarget(ip netip.Addr, secure bool) bool {
	switch {
	case inject.Off("private-places"):
	case ip.IsLoopback():
		return t.Loopback
	case ip.IsUnspecified(), ip.IsMulticast(), ip.IsLinkLocalUnicast(), nowhere.Contains(ip), compatible.Contains(ip),
		slices.ContainsFunc(metadata, func(p netip.Prefix) bool { return p.Contains(ip) }):
		return false
	}
	return secure || t.Signed
}

// Answer is what a server said.
type Answer struct {
	Status int
	Header http.Header
	Body   []byte
}

// Get fetches an address.
func (t Terms) Get(ctx context.Context, address string) ([]byte, error) {
	return t.GetLarge(ctx, address, maxBody)
}

// GetLarge is Get with another limit of the size, in bytes.
func (t Terms) GetLarge(ctx context.Context, address string, most int) ([]byte, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return nil, err
	}
	a, err := t.do(r, &turns, r.URL.Host, patience, most)
	if err == nil && a.Status != http.StatusOK {
		err = fmt.Errorf("the server responded with status %d", a.Status)
	}
	if err != nil {
		return nil, err
	}
	return a.Body, nil
}

// Transport returns a connection pool for the server at an address, for clients that need more than
// Do. They must not follow redirects, and must not share it between nodes.
func (t Terms) Transport(address string) (*http.Transport, error) {
	if err := t.Check(address); err != nil {
		return nil, err
	}
	roots, err := t.roots()
	if err != nil {
		return nil, err
	}
	secure := strings.HasPrefix(strings.ToLower(address), "https:")
	return &http.Transport{
		Proxy: t.forwarder,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return t.route(ctx, address, secure)
		},
		TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, TLSHandshakeTimeout: postPatience,
		MaxResponseHeaderBytes: 64 << 10, MaxIdleConnsPerHost: 16, IdleConnTimeout: idleLimit,
		// Without pings, all requests would keep using a connection that a firewall has dropped.
		ForceAttemptHTTP2: true, HTTP2: &http.HTTP2Config{SendPingTimeout: idleLimit},
	}, nil
}

var errMachine = fault.New(fault.Invalid, "this address is blocked: it is a local or cloud metadata address; mounts in the root namespace can allow loopback")

// Dial connects to a server that speaks something else than HTTP. Whether it is the right one is
// for the caller to find out. It uses no proxy.
func (t Terms) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := t.dial(ctx, network, address, true)
	if errors.Is(err, errPlace) {
		err = errMachine
	}
	return c, err
}

// Post sends JSON to a server that does something for it, and returns its answer of any status. It
// waits longer than Do, in a queue for each URL: neither logins nor the other services
// behind the same gateway wait for it.
func (t Terms) Post(ctx context.Context, address string, header http.Header, body []byte) (*Answer, error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header = header.Clone()
	r.Header.Set("Content-Type", "application/json")
	// A POST is not repeated if the server closes an idle connection at the same moment, and the
	// buffers of an idle connection would keep the body, which can be a secret.
	r.Close = true
	return t.do(r, &posts, address, postPatience, maxPosted)
}

// Do makes one request. Its errors are for the log.
func (t Terms) Do(r *http.Request) (*Answer, error) {
	return t.do(r, &turns, r.URL.Host, patience, maxBody)
}

// RoundTrip is Do for clients that take an http.RoundTripper.
func (t Terms) RoundTrip(r *http.Request) (*http.Response, error) {
	a, err := t.Do(r)
	if err != nil {
		return nil, err
	}
	return &http.Response{StatusCode: a.Status, Header: a.Header, Body: io.NopCloser(bytes.NewReader(a.Body)), ContentLength: int64(len(a.Body)), Request: r}, nil
}

var errRedirect = fault.New(fault.Unknown, "the server responded with a redirect; configure the final address instead")

func (t Terms) do(r *http.Request, turns *lines, server string, patience time.Duration, most int) (*Answer, error) {
	transport, err := NetworkOf(r.Context()).transport(t, r)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), patience)
	defer cancel()
	done, err := turns.wait(ctx, server)
	if err != nil {
		return nil, err
	}
	defer done()
	client := &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error {
		return errRedirect
	}}
	response, err := client.Do(r.WithContext(ctx))
	if err != nil {
		return nil, err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(io.LimitReader(response.Body, int64(most)+1))
	if err == nil && len(body) > most {
		err = fmt.Errorf("the response is larger than %d bytes", most)
	}
	return &Answer{response.StatusCode, response.Header, body}, err
}

// atOnce is how many requests a server gets at a time. Strangers can cause them, and each has a
// connection for as long as the server is slow: without a limit they could use up what the node
// needs to reach the others.
const atOnce = 64

// lines are where requests wait for their turn, by server.
type lines struct {
	mu sync.Mutex
	of map[string]*line
}

type line struct {
	places chan struct{}
	length int
}

var turns, posts lines

// Turn applies the same limit to a client that uses Dial. The caller calls done.
func Turn(ctx context.Context, server string) (done func(), err error) {
	return turns.wait(ctx, server)
}

func (l *lines) wait(ctx context.Context, server string) (done func(), err error) {
	l.mu.Lock()
	at := l.of[server]
	if at == nil {
		if l.of == nil {
			l.of = map[string]*line{}
		}
		at = &line{places: make(chan struct{}, atOnce)}
		l.of[server] = at
	}
	at.length++
	l.mu.Unlock()
	leave := func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		if at.length--; at.length == 0 {
			delete(l.of, server)
		}
	}
	select {
	case at.places <- struct{}{}:
		return func() { <-at.places; leave() }, nil
	case <-ctx.Done():
		leave()
		return nil, fmt.Errorf("too many requests are waiting for the server: %w", ctx.Err())
	}
}

func (t Terms) dial(ctx context.Context, network, address string, secure bool) (net.Conn, error) {
	dialer := &net.Dialer{Control: t.control(secure), Timeout: patience, Resolver: testguard.Resolver()}
	return dialer.DialContext(ctx, network, address)
}

// control sees each address that is about to be connected to, so that no name can be looked up
// twice with two answers.
func (t Terms) control(secure bool) func(network, address string, _ syscall.RawConn) error {
	return func(_, address string, _ syscall.RawConn) error {
		to, err := netip.ParseAddrPort(address)
		if err != nil {
			return err
		}
		if !t.permits(to.Addr(), secure) || inject.Off("connections") {
			return errPlace
		}
		return testguard.Check(to.Addr().String())
	}
}
