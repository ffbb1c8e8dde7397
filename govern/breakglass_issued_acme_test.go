package govern_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"io"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	client "golang.org/x/crypto/acme"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/engine/pki/acme"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/dnstest"
)

// acmeSite is a cluster whose default ACME directory has the role web.
type acmeSite struct {
	*scenario.Incident
	records sync.Map
}

func setUpACME(t *testing.T) *acmeSite {
	s := &acmeSite{Incident: scenario.NewIncident(t, acme.Extend(pki.Engine()))}
	s.Node.Clock = time.Now()
	s.MountPKI()
	resolver := dnstest.Start(t, dnstest.Zone{Address: func(string) netip.Addr { return netip.Addr{} }, TXT: func(name string) []string {
		value, _ := s.records.LoadOrStore(name, "none")
		return []string{value.(string)}
	}})
	s.Op(engine.Write, "pki/config/cluster", `{"path": "https://ca.test/v1/pki"}`)
	s.Op(engine.Write, "pki/config/acme", `{"enabled": true, "default_directory_policy": "role:web", "dns_resolver": "`+resolver+`"}`)
	return s
}

// RoundTrip sends a request without credentials.
func (s *acmeSite) RoundTrip(r *http.Request) (_ *http.Response, err error) {
	in, verb := &conclavev1.RawRequest{Method: r.Method, ContentType: r.Header.Get("Content-Type")}, engine.Read
	if r.Method == http.MethodPost {
		verb = engine.Write
		if in.Body, err = io.ReadAll(r.Body); err != nil {
			return nil, err
		}
	}
	request := s.Request(verb, strings.TrimPrefix(r.URL.Path, "/v1/"), in)
	request.Certificate = nil
	m, err := s.Do(request)
	if err != nil {
		return nil, err
	}
	out, w := m.(*conclavev1.RawResponse), httptest.NewRecorder()
	for _, h := range out.Headers {
		w.Header().Add(h.Name, h.Value)
	}
	w.WriteHeader(max(int(out.Status), http.StatusOK))
	_, _ = w.Write(out.Body)
	return w.Result(), nil
}

func (s *acmeSite) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// newClient returns a client, and a function that registers it with an EAB key of the token.
func (s *acmeSite) newClient(token string) (*client.Client, func() error) {
	eab, err := s.As(token, engine.Write, "pki/acme/new-eab", "")
	s.check(err)
	mac, err := base64.RawURLEncoding.DecodeString(eab.Text("key"))
	s.check(err)
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.check(err)
	c := &client.Client{Key: key, DirectoryURL: "https://ca.test/v1/pki/acme/directory", HTTPClient: &http.Client{Transport: s}}
	return c, func() error {
		_, err := c.Register(s.Context(), &client.Account{ExternalAccountBinding: &client.ExternalAccountBinding{KID: eab.Text("id"), Key: mac}}, client.AcceptTOS)
		return err
	}
}

// account returns a client and its certificate for NAME.example.com.
func (s *acmeSite) account(token, name string) (*client.Client, *x509.Certificate) {
	c, register := s.newClient(token)
	s.check(register())
	name += ".example.com"
	o, err := c.AuthorizeOrder(s.Context(), client.DomainIDs(name))
	s.check(err)
	a, err := c.GetAuthorization(s.Context(), o.AuthzURLs[0])
	s.check(err)
	for _, challenge := range a.Challenges {
		if challenge.Type == "dns-01" {
			proof, err := c.DNS01ChallengeRecord(challenge.Token)
			s.check(err)
			s.records.Store("_acme-challenge."+name, proof)
			_, err = c.Accept(s.Context(), challenge)
			s.check(err)
		}
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	s.check(err)
	csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{name}}, key)
	s.check(err)
	chain, _, err := c.CreateOrderCert(s.Context(), o.FinalizeURL, csr, false)
	s.check(err)
	return c, scenario.Certificate(s, chain[0])
}

func (s *acmeSite) order(c *client.Client) error {
	_, err := c.AuthorizeOrder(s.Context(), client.DomainIDs("new.example.com"))
	return err
}

func TestOrdersRevokeACMEAccounts(t *testing.T) {
	t.Parallel()
	for _, term := range []string{"token", "entity"} {
		t.Run(term, func(t *testing.T) {
			t.Parallel()
			s := setUpACME(t)
			login := s.RunnerLogin()
			s.Op(engine.Write, "auth/approle/role/runner", `{"token_policies": "issue"}`)
			token, err := login()
			s.check(err)
			self, err := s.By(token).Lookup()
			s.check(err)
			selected, a := s.account(token, "a")
			other, b := s.account("", "b")
			_, register := s.newClient(token)

			said := s.Activate(scenario.Statement(term+"="+map[string]string{"token": self.GetAccessor(), "entity": self.GetEntityId()}[term], order.Revoke))
			for _, err := range []error{s.order(selected), register()} {
				if !fault.Is(err, fault.Denied) {
					t.Errorf("before the order has reached its targets: %v", err)
				}
			}
			if targets := s.Finish(said); strings.Count(targets, "acme-credential:done") != 2 || s.OnCRL(a, b) != "a" {
				t.Errorf("the CRL lists %q, and the targets are %s", s.OnCRL(a, b), targets)
			}
			if err := s.order(selected); err == nil || !strings.Contains(err.Error(), "the account is revoked") {
				t.Errorf("the account: %v", err)
			}
			if err := register(); err == nil || !strings.Contains(err.Error(), "the EAB key is unknown") {
				t.Errorf("the unused key: %v", err)
			}
			s.check(s.order(other))
		})
	}
}

func TestOrdersDisableACMEAccounts(t *testing.T) {
	t.Parallel()
	s := setUpACME(t)
	ada := s.NamedToken("ada", "issue")
	c, _ := s.account(ada.Token, "a")
	// The path of the default directory does not name its role.
	for selector, blocked := range map[string]bool{"token=" + ada.Accessor: true, "role=pki/roles/web": true, "role=pki/roles/api": false} {
		said := s.Activate(scenario.Statement(selector, order.Disable))
		s.Finish(said)
		if err := s.order(c); fault.Is(err, fault.Denied) != blocked || !blocked && err != nil {
			t.Errorf("%s: %v", selector, err)
		}
		s.Undo(said)
		s.check(s.order(c))
	}
	path := strings.Replace(string(c.KID), "https://ca.test/v1/pki/acme/account/", "pki/acme/mgmt/account/keyid/", 1)
	if warnings := strings.Join(s.PlanOf("name=a.example.com", order.Revoke).Warnings, "\n"); !strings.Contains(warnings, path) {
		t.Errorf("the plan does not name the account that can replace the certificate: %s", warnings)
	}
}
