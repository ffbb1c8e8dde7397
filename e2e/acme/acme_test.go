//go:build accept && linux

// Package acme tests the ACME server of a real cluster, behind a round-robin proxy.
package acme

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"math/big"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/crypto/acme"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/testsupport/dnstest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const prefix = "/v1/pki/roles/web/acme/"

// site is a cluster with a role for example.test, whose names all resolve to one loopback address.
type site struct {
	*harness.Cluster
	t     *testing.T
	proxy *httptest.Server
	nodes *http.Client
	// host is where clients answer challenges, and records a file with the values of TXT records.
	host, resolver, records string
	turn                    atomic.Int64
	// doomed is killed when the next request for a challenge reaches the proxy.
	doomed atomic.Pointer[harness.Node]
	// accepted has the body of the last successful request to each path.
	accepted sync.Map
}

func newSite(t *testing.T) *site {
	s := &site{Cluster: harness.Start(t, harness.Options{}), t: t, host: testnet.Reserve() + ".1", records: filepath.Join(t.TempDir(), "txt")}
	s.nodes = harness.HTTPS(t, string(s.Config().CA))
	s.nodes.Transport.(*http.Transport).DisableKeepAlives = true
	s.proxy = httptest.NewTLSServer(&httputil.ReverseProxy{Rewrite: func(*httputil.ProxyRequest) {}, Transport: s})
	t.Cleanup(s.proxy.Close)
	s.resolver = dnstest.Start(t, dnstest.Zone{
		Address: func(string) netip.Addr { return netip.MustParseAddr(s.host) },
		TXT: func(string) []string {
			text, _ := os.ReadFile(s.records) // none yet
			return strings.Fields(string(text))
		},
	})
	s.Run("", "secrets", "enable", "pki")
	s.Run("", "write", "pki/root/generate/internal", "common_name=Test Root", "key_type=ec", "ttl=720h")
	s.Run("", "write", "pki/roles/web", "allowed_domains=example.test", "allow_subdomains=true", "key_type=any", "ttl=24h")
	s.Run("", "write", "pki/config/cluster", "path="+s.proxy.URL+"/v1/pki")
	s.Run("", "write", "pki/config/acme", "enabled=true", "dns_resolver="+s.resolver, "challenge_permitted_ip_ranges="+s.host)
	return s
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// RoundTrip sends a request to the next node that accepts a connection.
func (s *site) RoundTrip(r *http.Request) (w *http.Response, err error) {
	var body []byte
	if r.Body != nil {
		if body, err = io.ReadAll(r.Body); err != nil {
			return nil, err
		}
	}
	if strings.Contains(r.URL.Path, "/challenge/") {
		if n := s.doomed.Swap(nil); n != nil {
			n.Kill()
		}
	}
	for range s.Nodes {
		if w, err = s.send(r.Context(), s.Nodes[s.turn.Add(1)%int64(len(s.Nodes))], r.Method, r.URL.Path, body); err == nil {
			if w.StatusCode < 300 {
				s.accepted.Store(r.URL.Path, body)
			}
			break
		}
	}
	return w, err
}

func (s *site) send(ctx context.Context, n *harness.Node, method, path string, body []byte) (*http.Response, error) {
	r := must(http.NewRequestWithContext(ctx, method, n.HTTP()+path, bytes.NewReader(body)))
	r.Header.Set("Content-Type", "application/jose+json")
	return s.nodes.Do(r)
}

// fetch decodes the response of one node.
func (s *site) fetch(n *harness.Node, method, path string, body []byte, into any) {
	s.t.Helper()
	testwait.Eventually(s.t, func() error {
		w, err := s.send(s.t.Context(), n, method, path, body)
		if err != nil {
			return err
		}
		defer func() { _ = w.Body.Close() }()
		if w.StatusCode == http.StatusServiceUnavailable { // an election
			return fmt.Errorf("%s is unavailable", n.ID)
		}
		return json.NewDecoder(w.Body).Decode(into)
	})
}

func (s *site) directory() string { return s.proxy.URL + prefix + "directory" }

func (s *site) bindingKey() (id, key string) {
	var out struct{ ID, Key string }
	if err := json.Unmarshal([]byte(s.Run("{}", "write", "-o", "json", "pki/roles/web/acme/new-eab", "-")), &out); err != nil || out.Key == "" {
		s.t.Fatalf("no EAB key: %v", err)
	}
	return out.ID, out.Key
}

// losingLeader runs a client, kills the leader in the middle of its order, and starts it again
// afterward.
func (s *site) losingLeader(order func()) {
	s.t.Helper()
	leader := s.Leader()
	s.doomed.Store(leader)
	if order(); s.doomed.Load() != nil {
		s.t.Fatal("the client has answered no challenge")
	}
	leader.Start()
	s.AwaitReady()
}

// mustRenewNow checks the renewal information of every node.
func (s *site) mustRenewNow(c *x509.Certificate, now bool) {
	s.t.Helper()
	encode := base64.RawURLEncoding.EncodeToString
	for _, n := range s.Nodes {
		var info struct{ SuggestedWindow struct{ End time.Time } }
		s.fetch(n, http.MethodGet, prefix+"renewal-info/"+encode(c.AuthorityKeyId)+"."+encode(c.SerialNumber.Bytes()), nil, &info)
		if end := info.SuggestedWindow.End; end.IsZero() || end.Before(time.Now()) != now {
			s.t.Errorf("%s: the renewal window ends at %v", n.ID, end)
		}
	}
}

func (s *site) mustBeRevoked(serial *big.Int) {
	s.t.Helper()
	if at := strings.TrimSpace(s.Run("", "read", "--field", "revocation_time", "pki/cert/"+pki.Serial(serial))); at == "0" {
		s.t.Error("the certificate is not revoked")
	}
}

func TestAnOrderSurvivesTheLeaderAndNoRequestCanBeReplayed(t *testing.T) {
	t.Parallel()
	s, ctx := newSite(t), t.Context()
	newKey := func() *ecdsa.PrivateKey { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }
	c := &acme.Client{Key: newKey(), DirectoryURL: s.directory(), HTTPClient: s.proxy.Client()}
	id, key := s.bindingKey()
	account := must(c.Register(ctx, &acme.Account{ExternalAccountBinding: &acme.ExternalAccountBinding{KID: id, Key: must(base64.RawURLEncoding.DecodeString(key))}}, acme.AcceptTOS))
	if err := c.AccountKeyRollover(ctx, newKey()); err != nil {
		t.Fatal(err)
	}
	order := must(c.AuthorizeOrder(ctx, acme.DomainIDs("*.a.example.test")))
	replay := func() {
		t.Helper()
		body, _ := s.accepted.Load(prefix + "new-order")
		for _, n := range s.Nodes {
			var problem struct{ Type string }
			if s.fetch(n, http.MethodPost, prefix+"new-order", body.([]byte), &problem); !strings.HasSuffix(problem.Type, ":badNonce") {
				t.Errorf("%s responds to a replayed request with %q", n.ID, problem.Type)
			}
		}
	}
	replay()

	var chain [][]byte
	s.losingLeader(func() {
		challenge := must(c.GetAuthorization(ctx, order.AuthzURLs[0])).Challenges[0]
		if err := os.WriteFile(s.records, []byte(must(c.DNS01ChallengeRecord(challenge.Token))), 0o600); err != nil {
			t.Fatal(err)
		}
		must(c.Accept(ctx, challenge))
		csr := must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{"*.a.example.test"}}, newKey()))
		var err error
		if chain, _, err = c.CreateOrderCert(ctx, order.FinalizeURL, csr, true); err != nil {
			t.Fatal(err)
		}
	})
	replay()

	leaf := must(x509.ParseCertificate(chain[0]))
	s.mustRenewNow(leaf, false)
	if err := c.RevokeCert(ctx, nil, leaf.Raw, acme.CRLReasonSuperseded); err != nil {
		t.Fatal(err)
	}
	s.mustBeRevoked(leaf.SerialNumber)
	s.mustRenewNow(leaf, true)

	name := "acme-" + account.URI[strings.LastIndexByte(account.URI, '/')+1:]
	for _, n := range s.Nodes {
		for _, file := range must(filepath.Glob(filepath.Join(n.Dir, "audit", "*.jsonl"))) {
			for line := range strings.Lines(string(must(os.ReadFile(file)))) {
				if strings.Contains(line, "/finalize") && strings.Contains(line, name) && strings.Contains(line, pki.Serial(leaf.SerialNumber)) {
					return
				}
			}
		}
	}
	t.Error("no audit record names the account and the serial number")
}
