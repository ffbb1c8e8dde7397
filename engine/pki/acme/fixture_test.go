package acme

import (
	"bytes"
	"cmp"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	client "golang.org/x/crypto/acme"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/testsupport/dnstest"
)

const (
	mountURL = "https://ca.test/v1/pki"
	web      = "roles/web/acme/"
)

// fixture is a mount with a root and the role "web", and the servers that its challenges reach.
// Every name resolves to them.
type fixture struct {
	*testing.T
	*enginetest.Mount
	server  *server
	elapsed atomic.Int64
	// proofs has the TXT value, the HTTP handler or the certificate of each challenge, by its DNS
	// name, its path or its server name.
	proofs  sync.Map
	fetched atomic.Int64
}

func newFixture(t *testing.T) *fixture { return newFixtureAt(t, "127.0.0.1") }

func newFixtureAt(t *testing.T, ip string) *fixture {
	t.Helper()
	f := &fixture{T: t, server: new(server)}
	plain, err := net.Listen("tcp", net.JoinHostPort(ip, "0"))
	if err != nil {
		t.Skipf("needs the loopback address %s: %v", ip, err)
	}
	serve := func(l net.Listener) (port string) {
		s := &http.Server{Handler: http.HandlerFunc(f.serveProof), ReadHeaderTimeout: time.Minute}
		go func() { _ = s.Serve(l) }()
		t.Cleanup(func() { _ = s.Close() })
		_, port, _ = net.SplitHostPort(l.Addr().String())
		return port
	}
	secure := must(tls.Listen("tcp", net.JoinHostPort(ip, "0"), &tls.Config{
		NextProtos: []string{alpnProtocol},
		GetCertificate: func(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
			cert, _ := f.proofs.Load(hello.ServerName)
			found, _ := cert.(*tls.Certificate)
			return found, nil
		},
	}))
	f.server.validator.httpPort, f.server.validator.tlsPort = serve(plain), serve(secure)
	resolver := dnstest.Start(t, dnstest.Zone{
		Address: func(string) netip.Addr { return netip.MustParseAddr(ip) },
		TXT: func(name string) []string {
			value, _ := f.proofs.Load(name)
			return []string{"unrelated", fmt.Sprint(value)}
		},
	})
	f.Mount = enginetest.New(f.server.extend(pki.Engine()))
	began := f.Now()
	f.Now = func() time.Time { return began.Add(time.Duration(f.elapsed.Load())) }
	f.write("root/generate/internal", `{"common_name":"Test Root","key_type":"ec","ttl":"720h","issuer_name":"root"}`)
	f.write("roles/web", `{"allowed_domains":"example.test","allow_subdomains":true,"key_type":"any","ttl":"24h"}`)
	f.write("config/cluster", `{"path":"`+mountURL+`"}`)
	f.write("config/acme", fmt.Sprintf(`{"enabled":true,"dns_resolver":%q,"challenge_permitted_ip_ranges":%q}`, resolver, ip))
	return f
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (f *fixture) serveProof(w http.ResponseWriter, r *http.Request) {
	f.fetched.Add(1)
	if h, ok := f.proofs.Load(r.URL.Path); ok {
		h.(http.Handler).ServeHTTP(w, r)
		return
	}
	http.NotFound(w, r)
}

func text(body string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) })
}

// try sends JSON to a route for operators.
func (f *fixture) try(verb engine.Verb, path, input string) (proto.Message, error) {
	for _, r := range f.Engine.Routes {
		if _, ok := r.Match(path); ok && r.Verb == verb {
			in, err := r.Decode([]byte(input))
			if err != nil {
				return nil, err
			}
			return f.Call(verb, path, in)
		}
	}
	return nil, errors.New("no such route")
}

func (f *fixture) write(path, input string) proto.Message {
	f.Helper()
	out, err := f.try(engine.Write, path, input)
	if err != nil {
		f.Fatalf("%s: %v", path, err)
	}
	return out
}

// RoundTrip does what the HTTP API does for a raw route.
func (f *fixture) RoundTrip(r *http.Request) (*http.Response, error) {
	in, verb := &conclavev1.RawRequest{Method: r.Method, ContentType: r.Header.Get("Content-Type")}, engine.Read
	if r.Method == http.MethodPost {
		in.Body, verb = must(io.ReadAll(r.Body)), engine.Write
	}
	m, err := f.Call(verb, strings.TrimPrefix(r.URL.String(), mountURL+"/"), in)
	if err != nil {
		return nil, err
	}
	out, w := m.(*response), httptest.NewRecorder()
	w.Header().Set("Content-Type", out.ContentType)
	for _, h := range out.Headers {
		w.Header().Add(h.Name, h.Value)
	}
	w.WriteHeader(cmp.Or(int(out.Status), http.StatusOK))
	_, _ = w.Write(out.Body)
	return w.Result(), nil
}

func newKey() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

// user is an ACME client of one directory.
type user struct {
	*client.Client
	f    *fixture
	base string
}

func (f *fixture) unregistered(prefix string) *user {
	base := mountURL + "/" + prefix
	return &user{f: f, base: base, Client: &client.Client{
		Key: newKey(), DirectoryURL: base + "directory", HTTPClient: &http.Client{Transport: f},
		RetryBackoff: func(n int, _ *http.Request, _ *http.Response) time.Duration { return time.Duration(2 - n) }, // once
	}}
}

func (f *fixture) binding(prefix string) *client.ExternalAccountBinding {
	key := f.write(prefix+"new-eab", "{}").(*conclavev1.ACMEBindingKey)
	return &client.ExternalAccountBinding{KID: key.Id, Key: must(b64.DecodeString(key.Key))}
}

func (u *user) register(binding *client.ExternalAccountBinding) error {
	_, err := u.Register(u.f.Context(), &client.Account{ExternalAccountBinding: binding}, client.AcceptTOS)
	return err
}

func (f *fixture) user(prefix string) *user {
	f.Helper()
	u := f.unregistered(prefix)
	if err := u.register(f.binding(prefix)); err != nil {
		f.Fatal(err)
	}
	return u
}

// publish sets up the correct proof for a challenge.
func (u *user) publish(name string, c *client.Challenge) {
	switch c.Type {
	case http01:
		u.f.proofs.Store(u.HTTP01ChallengePath(c.Token), text(must(u.HTTP01ChallengeResponse(c.Token))+"\r\n"))
	case dns01:
		u.f.proofs.Store("_acme-challenge."+name, must(u.DNS01ChallengeRecord(c.Token)))
	default:
		u.f.proofs.Store(strings.Replace(name, "127.0.0.1", "1.0.0.127.in-addr.arpa", 1), new(must(u.TLSALPN01ChallengeCert(c.Token, name))))
	}
}

// authorize orders names, and answers the challenge of a type for each, or else its first one.
func (u *user) authorize(kind string, publish func(string, *client.Challenge), names ...string) (*client.Order, error) {
	ctx := u.f.Context()
	var ids []client.AuthzID
	for _, name := range names {
		if net.ParseIP(name) != nil {
			ids = append(ids, client.IPIDs(name)...)
		} else {
			ids = append(ids, client.DomainIDs(name)...)
		}
	}
	o, err := u.AuthorizeOrder(ctx, ids)
	if err != nil {
		return nil, err
	}
	for _, url := range o.AuthzURLs {
		a := must(u.GetAuthorization(ctx, url))
		chosen := a.Challenges[0]
		for _, c := range a.Challenges {
			if c.Type == kind {
				chosen = c
			}
		}
		publish(a.Identifier.Value, chosen)
		if chosen, err = u.Accept(ctx, chosen); err != nil {
			return o, err
		} else if chosen.Error != nil {
			return o, chosen.Error
		}
	}
	return o, nil
}

func requestFor(names ...string) *x509.CertificateRequest {
	csr := new(x509.CertificateRequest)
	for _, name := range names {
		if ip := net.ParseIP(name); ip != nil {
			csr.IPAddresses = append(csr.IPAddresses, ip)
		} else {
			csr.DNSNames = append(csr.DNSNames, name)
		}
	}
	return csr
}

func (u *user) finalize(o *client.Order, csr *x509.CertificateRequest, key crypto.Signer) ([]*x509.Certificate, error) {
	chain, _, err := u.CreateOrderCert(u.f.Context(), o.FinalizeURL, must(x509.CreateCertificateRequest(rand.Reader, csr, key)), true)
	if err != nil {
		return nil, err
	}
	return x509.ParseCertificates(bytes.Join(chain, nil))
}

func (u *user) obtain(kind string, key crypto.Signer, names ...string) []*x509.Certificate {
	u.f.Helper()
	o, err := u.authorize(kind, u.publish, names...)
	if err != nil {
		u.f.Fatalf("%s for %v: %v", kind, names, err)
	}
	chain, err := u.finalize(o, requestFor(names...), key)
	if err != nil {
		u.f.Fatalf("finalize %v: %v", names, err)
	}
	return chain
}

// reply is a response to a request that a test has built itself.
type reply struct {
	status int
	header http.Header
	body   map[string]any
}

func (r reply) kind() string {
	kind, _ := r.body["type"].(string)
	return strings.TrimPrefix(kind, problemPrefix)
}

func (u *user) send(method, resource, body string) (out reply) {
	r := httptest.NewRequestWithContext(u.f.Context(), method, u.base+resource, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/jose+json")
	w := must(u.f.RoundTrip(r))
	defer func() { _ = w.Body.Close() }()
	_ = json.NewDecoder(w.Body).Decode(&out.body) // some responses have none
	out.status, out.header = w.StatusCode, w.Header
	return out
}

// sign returns a request with a new nonce. Headers replace the usual ones, and nil removes one.
func (u *user) sign(resource, payload string, headers map[jose.HeaderKey]any) string {
	all := map[jose.HeaderKey]any{"url": u.base + resource, "kid": string(u.KID), "nonce": u.send(http.MethodHead, "new-nonce", "").header.Get("Replay-Nonce")}
	for name, value := range headers {
		if all[name] = value; value == nil {
			delete(all, name)
		}
	}
	signer := must(jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: u.Key}, &jose.SignerOptions{ExtraHeaders: all}))
	parts := strings.Split(must(must(signer.Sign([]byte(payload))).CompactSerialize()), ".")
	return fmt.Sprintf(`{"protected":%q,"payload":%q,"signature":%q}`, parts[0], parts[1], parts[2])
}

func (u *user) post(resource, payload string) reply {
	return u.send(http.MethodPost, resource, u.sign(resource, payload, nil))
}

// expect fails unless an error is the problem of a type, or nil for "".
func (f *fixture) expect(what string, err error, kind string) {
	f.Helper()
	p, _ := errors.AsType[*client.Error](err)
	if kind == "" && err != nil || kind != "" && (p == nil || p.ProblemType != problemPrefix+kind) {
		f.Errorf("%s: got %v, want the problem %q", what, err, kind)
	}
}
