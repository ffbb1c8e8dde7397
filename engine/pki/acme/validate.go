package acme

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// validationTimeout is below the request timeout of common clients, which is 30 seconds.
	validationTimeout = 15 * time.Second
	maxRedirects      = 10
	maxResponse       = 1 << 10
	// Each validation holds a connection. One account cannot take all of them.
	maxValidations, maxValidationsOfAccount = 1024, 128
)

type challenge struct{ kind, host, token, keyAuthorization string }

// validator checks challenges. Its failures never quote what the target sent, because the client
// can point a name at a server that it could not reach itself.
type validator struct {
	httpPort, tlsPort string

	mu        sync.Mutex
	running   int
	ofAccount map[string]int
}

// enter reports false if too many validations are running.
func (v *validator) enter(account string) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.running >= maxValidations || v.ofAccount[account] >= maxValidationsOfAccount {
		return false
	}
	if v.ofAccount == nil {
		v.ofAccount = map[string]int{}
	}
	v.running++
	v.ofAccount[account]++
	return true
}

func (v *validator) leave(account string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.running--
	if v.ofAccount[account]--; v.ofAccount[account] == 0 {
		delete(v.ofAccount, account)
	}
}

// validate returns why the challenge failed, or nil. An error means that there is no result.
func (v *validator) validate(request context.Context, n *network, account string, c challenge) (failure *problem, err error) {
	if !v.enter(account) {
		return nil, rateLimited("5", "too many challenges are being validated; try again")
	}
	defer v.leave(account)
	ctx, cancel := context.WithTimeout(request, validationTimeout)
	defer cancel()
	switch c.kind {
	case http01:
		failure = v.checkHTTP(ctx, n, c)
	case tlsALPN01:
		failure = v.checkTLS(ctx, n, c)
	default:
		failure = checkDNS(ctx, n, c)
	}
	if failure == nil {
		return nil, nil
	}
	if request.Err() != nil {
		return nil, fault.From(request.Err())
	}
	failure.Detail = c.kind + " for " + c.host + ": " + failure.Detail
	return failure, nil
}

// causeOf returns the problem inside an error, or else a general one.
func causeOf(err error, kind, detail string) *problem {
	if p, ok := errors.AsType[*problem](err); ok {
		return p
	}
	return failed(kind, "%s", detail)
}

// checkHTTP is RFC 8555, section 8.3.
func (v *validator) checkHTTP(ctx context.Context, n *network, c challenge) *problem {
	// The server of a redirect to HTTPS has no valid certificate yet. The response is the proof.
	transport := &http.Transport{
		DialContext: n.dial, DisableKeepAlives: true, DisableCompression: true, MaxResponseHeaderBytes: 16 << 10,
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS12}, //nolint:gosec // see above
	}
	defer transport.CloseIdleConnections()
	authority := strings.TrimSuffix(net.JoinHostPort(c.host, v.httpPort), ":80")
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+authority+"/.well-known/acme-challenge/"+c.token, nil)
	if err != nil {
		return failed("malformed", "the identifier is not valid in a URL")
	}
	r.Header.Set("User-Agent", "conclave-acme")
	w, err := (&http.Client{Transport: transport, CheckRedirect: v.checkRedirect}).Do(r)
	if err != nil {
		return causeOf(err, "connection", "the HTTP request failed or timed out")
	}
	defer func() { _ = w.Body.Close() }()
	if w.StatusCode != http.StatusOK {
		return failed("incorrectResponse", "the server responded with status %d", w.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(w.Body, maxResponse+1))
	if err != nil || len(body) > maxResponse || strings.TrimSpace(string(body)) != c.keyAuthorization {
		return failed("incorrectResponse", "the response is not the key authorization")
	}
	return nil
}

func (v *validator) checkRedirect(r *http.Request, via []*http.Request) error {
	port, known := map[string]string{"http": v.httpPort, "https": v.tlsPort}[r.URL.Scheme]
	switch {
	case len(via) > maxRedirects:
		return failed("connection", "the server redirected more than %d times", maxRedirects)
	case !known || r.URL.Port() != "" && r.URL.Port() != port || r.URL.User != nil:
		return failed("connection", "a redirect must lead to HTTP on port 80 or HTTPS on port 443, without credentials")
	}
	return nil
}

// checkDNS is RFC 8555, section 8.4.
func checkDNS(ctx context.Context, n *network, c challenge) *problem {
	name, digest := "_acme-challenge."+c.host, sha256.Sum256([]byte(c.keyAuthorization))
	records, err := n.dns().LookupTXT(ctx, name+".")
	if err != nil {
		return lookupFailure(err, "TXT record at "+name)
	}
	if !slices.Contains(records, b64.EncodeToString(digest[:])) {
		return failed("incorrectResponse", "no TXT record at %s has the expected value", name)
	}
	return nil
}

const alpnProtocol = "acme-tls/1"

var (
	oidACMEIdentifier = asn1.ObjectIdentifier{1, 3, 6, 1, 5, 5, 7, 1, 31}
	oidSubjectAltName = asn1.ObjectIdentifier{2, 5, 29, 17}
)

// checkTLS is RFC 8737, section 3.
func (v *validator) checkTLS(ctx context.Context, n *network, c challenge) *problem {
	raw, err := n.dial(ctx, "tcp", net.JoinHostPort(c.host, v.tlsPort))
	if err != nil {
		return causeOf(err, "connection", "cannot connect to the host")
	}
	defer func() { _ = raw.Close() }()
	conn := tls.Client(raw, &tls.Config{
		ServerName: serverName(c.host), NextProtos: []string{alpnProtocol}, MinVersion: tls.VersionTLS12,
		InsecureSkipVerify: true, //nolint:gosec // the certificate is self-signed, and its extension is the proof
	})
	if err := conn.HandshakeContext(ctx); err != nil || conn.ConnectionState().NegotiatedProtocol != alpnProtocol {
		return failed("tls", "the TLS handshake failed, or the server did not select the protocol %s", alpnProtocol)
	}
	if !provesControl(conn.ConnectionState().PeerCertificates[0], c) {
		return failed("incorrectResponse", "the certificate must have this one name, and the key authorization in a critical acmeIdentifier extension")
	}
	return nil
}

func provesControl(cert *x509.Certificate, c challenge) bool {
	digest := sha256.Sum256([]byte(c.keyAuthorization))
	proof, _ := asn1.Marshal(digest[:]) // an octet string always encodes
	var proven bool
	var names []asn1.RawValue
	for _, e := range cert.Extensions {
		switch {
		case e.Id.Equal(oidACMEIdentifier):
			proven = e.Critical && bytes.Equal(e.Value, proof)
		case e.Id.Equal(oidSubjectAltName):
			_, _ = asn1.Unmarshal(e.Value, &names) // no names then
		}
	}
	set, err := identifiersIn(&x509.Certificate{DNSNames: cert.DNSNames, IPAddresses: cert.IPAddresses})
	return proven && len(names) == 1 && err == nil && len(set) == 1 && set[0].Value == c.host
}

// serverName returns the name for SNI, which is the reverse DNS name of an IP address (RFC 8738,
// section 6).
func serverName(host string) string {
	ip, err := netip.ParseAddr(host)
	if err != nil {
		return host
	}
	name := ""
	for _, b := range slices.Backward(ip.AsSlice()) {
		if ip.Is4() {
			name += fmt.Sprintf("%d.", b)
		} else {
			name += fmt.Sprintf("%x.%x.", b&0xf, b>>4)
		}
	}
	if ip.Is4() {
		return name + "in-addr.arpa"
	}
	return name + "ip6.arpa"
}
