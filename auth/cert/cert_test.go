package cert

import (
	"crypto"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ocsp"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/authtest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

type stage struct {
	*testing.T
	*enginetest.Mount
}

func setUp(t *testing.T) *stage {
	m := enginetest.New(Engine())
	m.Now = time.Now
	s := &stage{t, m}
	s.must("config", &conclavev1.CertConfig{AllowLoopback: true})
	return s
}

func (s *stage) must(path string, in proto.Message) {
	s.Helper()
	if _, err := s.Call(engine.Write, path, in); err != nil {
		s.Fatalf("write %s: %v", path, err)
	}
}

// login shows certificates as TLS hands them over: the caller's own and what it sends besides.
func (s *stage) login(role string, shown ...*testca.Pair) (*engine.Login, error) {
	s.From.Certificates = nil
	for _, p := range shown {
		s.From.Certificates = append(s.From.Certificates, p.Certificate)
	}
	return s.Login("login", &conclavev1.CertLoginRequest{Name: role})
}

func extensionOf(t *testing.T, value any) []pkix.Extension {
	der, err := asn1.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return []pkix.Extension{{Id: asn1.ObjectIdentifier{1, 2, 3, 4}, Value: der}}
}

// Only one side of the comparison of names was put in small letters.
func TestRules(t *testing.T) {
	t.Parallel()
	s, ca := setUp(t), testca.New(t, "ca")
	uri := func(all ...string) (out []*url.URL) {
		for _, u := range all {
			p, _ := url.Parse(u)
			out = append(out, p)
		}
		return out
	}
	const prod = "spiffe://prod.example/ns/*"
	for _, tt := range []struct {
		name string
		role *conclavev1.CertRole
		cert x509.Certificate
		want string
	}{
		{"any", &conclavev1.CertRole{}, x509.Certificate{Subject: pkix.Name{CommonName: "a"}}, ""},
		{"common name", &conclavev1.CertRole{AllowedCommonNames: []string{"a*"}}, x509.Certificate{Subject: pkix.Name{CommonName: "ab"}}, ""},
		{"another common name", &conclavev1.CertRole{AllowedCommonNames: []string{"a"}}, x509.Certificate{Subject: pkix.Name{CommonName: "ab"}}, "allowed_common_names"},
		{
			"right common name, wrong host", &conclavev1.CertRole{AllowedCommonNames: []string{"a"}, AllowedDnsSans: []string{"a.prod"}},
			x509.Certificate{Subject: pkix.Name{CommonName: "a"}, DNSNames: []string{"a.dev"}},
			"allowed_dns_sans",
		},
		{"host in capitals", &conclavev1.CertRole{AllowedDnsSans: []string{"A.prod"}}, x509.Certificate{DNSNames: []string{"a.PROD"}}, ""},
		{"a wildcard in the certificate", &conclavev1.CertRole{AllowedDnsSans: []string{"a.prod"}}, x509.Certificate{DNSNames: []string{"*.prod"}}, "allowed_dns_sans"},
		{"a host as the common name", &conclavev1.CertRole{AllowedDnsSans: []string{"a.prod"}}, x509.Certificate{Subject: pkix.Name{CommonName: "a.prod"}}, "allowed_dns_sans"},
		{"any name", &conclavev1.CertRole{AllowedNames: []string{"x@a.example"}}, x509.Certificate{EmailAddresses: []string{"x@a.example"}}, ""},
		{"any name, a host in capitals", &conclavev1.CertRole{AllowedNames: []string{"Billing.example"}}, x509.Certificate{DNSNames: []string{"Billing.example"}}, ""},
		{"any name, a person in capitals", &conclavev1.CertRole{AllowedNames: []string{"Ann"}}, x509.Certificate{Subject: pkix.Name{CommonName: "ann"}}, "allowed_names"},
		{"email", &conclavev1.CertRole{AllowedEmailSans: []string{"*@a.example"}}, x509.Certificate{EmailAddresses: []string{"x@b.example"}}, "allowed_email_sans"},
		{"unit", &conclavev1.CertRole{AllowedOrganizationalUnits: []string{"ops"}}, x509.Certificate{Subject: pkix.Name{OrganizationalUnit: []string{"dev", "ops"}}}, ""},
		{"no name at all", &conclavev1.CertRole{AllowedCommonNames: []string{"*"}}, x509.Certificate{}, "allowed_common_names"},
		{"SPIFFE", &conclavev1.CertRole{AllowedUriSans: []string{prod}}, x509.Certificate{URIs: uri("spiffe://prod.example/ns/a")}, ""},
		{"another trust domain", &conclavev1.CertRole{AllowedUriSans: []string{prod}}, x509.Certificate{URIs: uri("spiffe://dev.example/ns/a")}, "allowed_uri_sans"},
		{"a trust domain that begins alike", &conclavev1.CertRole{AllowedUriSans: []string{prod}}, x509.Certificate{URIs: uri("spiffe://prod.example.evil/ns/a")}, "allowed_uri_sans"},
		{"two SPIFFE ids", &conclavev1.CertRole{AllowedUriSans: []string{prod}}, x509.Certificate{URIs: uri("spiffe://dev.example/ns/a", "spiffe://prod.example/ns/a")}, "exactly one URI"},
		{"extension", &conclavev1.CertRole{RequiredExtensions: []string{"1.2.3.4:team-*"}}, x509.Certificate{ExtraExtensions: extensionOf(t, "team-a")}, ""},
		{"another extension", &conclavev1.CertRole{RequiredExtensions: []string{"1.2.3.4:team-*"}}, x509.Certificate{ExtraExtensions: extensionOf(t, "a")}, "required_extensions"},
		{"extension as DER", &conclavev1.CertRole{RequiredExtensions: []string{"hex:1.2.3.4:020107"}}, x509.Certificate{ExtraExtensions: extensionOf(t, 7)}, ""},
		{"no extension", &conclavev1.CertRole{RequiredExtensions: []string{"1.2.3.4:*"}}, x509.Certificate{}, "required_extensions"},
		{"expired", &conclavev1.CertRole{}, x509.Certificate{NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(-time.Minute)}, "has expired"},
		{"not valid yet", &conclavev1.CertRole{}, x509.Certificate{NotBefore: time.Now().Add(time.Minute), NotAfter: time.Now().Add(time.Hour)}, "not valid yet"},
		{"a server's", &conclavev1.CertRole{}, x509.Certificate{ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}}, "not valid for client authentication"},
		{"for encryption", &conclavev1.CertRole{}, x509.Certificate{KeyUsage: x509.KeyUsageKeyEncipherment}, "not valid for client authentication"},
		{"an authority", &conclavev1.CertRole{}, x509.Certificate{IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign}, "not valid for client authentication"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, _ = s.Call(engine.Delete, "certs/app", &conclavev1.CertRequest{})
			tt.role.Certificate = ca.PEM()
			s.must("certs/app", tt.role)
			l, err := s.login("", ca.Issue(tt.cert))
			if tt.want == "" && err != nil || tt.want != "" && (!fault.Is(err, fault.Unauthenticated) || !strings.Contains(err.Error(), tt.want)) {
				t.Errorf("%+v, %v; want %q", l, err, tt.want)
			}
		})
	}
}

// encoding/pem skipped the block after a byte-order mark, so a bundle lost its first CA.
func TestBundleWithAByteOrderMark(t *testing.T) {
	t.Parallel()
	s, first := setUp(t), testca.New(t, "first")
	s.must("certs/app", &conclavev1.CertRole{Certificate: "\ufeff" + first.PEM() + testca.New(t, "second").PEM()})
	if _, err := s.login("", first.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "a"}})); err != nil {
		t.Error(err)
	}
}

func TestWhoIsTrusted(t *testing.T) {
	t.Parallel()
	s, ca, evil := setUp(t), testca.New(t, "ca"), testca.New(t, "ca") // of the same name
	named := func(name string) x509.Certificate { return x509.Certificate{Subject: pkix.Name{CommonName: name}} }
	alone := evil.Issue(named("alone"))
	plain := testca.SelfSigned(t, "plain") // it was rejected for CA:TRUE
	for name, trusted := range map[string]*testca.Pair{"plain": plain, "zone": alone, "all": ca, "more": ca} {
		s.must("certs/"+name, &conclavev1.CertRole{Certificate: trusted.PEM(), DisplayName: name})
	}
	between := ca.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "between"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign})
	twin := named("alone")
	twin.SerialNumber = alone.Certificate.SerialNumber
	for _, tt := range []struct {
		name, role string
		shown      []*testca.Pair
		want       string // the role that takes it
	}{
		{"first by name", "", []*testca.Pair{ca.Issue(named("a"))}, "all"},
		{"as asked", "more", []*testca.Pair{ca.Issue(named("a"))}, "more"},
		{"by itself", "", []*testca.Pair{alone}, "zone"},
		{"by itself, as another role", "all", []*testca.Pair{alone}, ""},
		{"through another authority", "", []*testca.Pair{between.Issue(named("a")), between}, "all"},
		{"without the authority between", "", []*testca.Pair{between.Issue(named("a"))}, ""},
		{"of an authority with the same name", "", []*testca.Pair{evil.Issue(named("a")), evil}, ""},
		{"with the name and number of one trusted by itself", "", []*testca.Pair{evil.Issue(twin)}, ""},
		{"for the same key as one trusted by itself", "", []*testca.Pair{alone.Again()}, ""},
		{"issued by one trusted by itself", "", []*testca.Pair{alone.Issue(named("alone")), alone}, ""},
		{"self-signed with OpenSSL's defaults", "", []*testca.Pair{plain}, "plain"},
		{"self-signed with the same name", "", []*testca.Pair{testca.SelfSigned(t, "plain")}, ""},
		{"the CA itself", "", []*testca.Pair{ca}, ""},
		{"unknown role", "x", []*testca.Pair{ca.Issue(named("a"))}, ""},
		{"nothing", "", nil, ""},
	} {
		l, err := s.login(tt.role, tt.shown...)
		if tt.want != "" && (err != nil || l.Name != tt.want) || tt.want == "" && !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("%s: %+v, %v; want %q", tt.name, l, err, tt.want)
		}
	}
	// One who was trusted a moment ago is not, once their role is gone.
	if _, err := s.Call(engine.Delete, "certs/zone", &conclavev1.CertRequest{}); err != nil {
		t.Fatal(err)
	}
	if l, err := s.login("", alone); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("%+v, %v", l, err)
	}
}

// Names of different kinds carry a mark of their kind: a SPIFFE id that somebody chose as a common
// name was taken for that workload.
func TestNames(t *testing.T) {
	t.Parallel()
	s, ca := setUp(t), testca.New(t, "ca")
	s.must("certs/app", &conclavev1.CertRole{Certificate: ca.PEM(), AllowedMetadataExtensions: []string{"1.2.3.4"}, TokenPolicies: []string{"app"}})
	svid := ca.SPIFFE("spiffe://prod.example/billing")
	l, err := s.login("", svid)
	if err != nil || l.Alias != "spiffe://prod.example/billing" || l.Metadata["spiffe_id"] != l.Alias || l.Metadata["cert_name"] != "app" ||
		len(l.Certificate) != 32 || !l.Until.Equal(svid.Certificate.NotAfter) || l.Policies[0] != "app" {
		t.Errorf("%+v, %v", l, err)
	}
	l, err = s.login("", ca.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "ann"}, ExtraExtensions: extensionOf(t, "billing")}))
	if err != nil || l.Alias != "ann" || l.Metadata["1-2-3-4"] != "billing" {
		t.Errorf("%+v, %v", l, err)
	}
	if l, err = s.login("", ca.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "spiffe://prod.example/billing"}})); err != nil || l.Alias != "subject:CN=spiffe://prod.example/billing" {
		t.Errorf("who has a SPIFFE id as common name is %q, %v", l.Alias, err)
	}
	s.must("config", &conclavev1.CertConfig{DisableBinding: true})
	if l, err = s.login("", svid); err != nil || len(l.Certificate) != 0 {
		t.Errorf("%+v, %v", l, err)
	}
}

func TestNamesOfRenewedCertificates(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		certificate x509.Certificate
		want        string
	}{
		{x509.Certificate{Subject: pkix.Name{CommonName: "a"}, DNSNames: []string{"b"}}, "a"},
		{x509.Certificate{DNSNames: []string{"b.example", "A.example"}, EmailAddresses: []string{"a@a.example"}}, "dns:a.example"},
		{x509.Certificate{DNSNames: []string{"a.example", "b.example"}}, "dns:a.example"},
		{x509.Certificate{Subject: pkix.Name{CommonName: "dns:a.example"}, EmailAddresses: []string{"a@a.example"}}, "email:a@a.example"},
		{x509.Certificate{IPAddresses: []net.IP{net.IPv4(10, 0, 0, 1)}}, "ip:10.0.0.1"},
		{x509.Certificate{Subject: pkix.Name{Organization: []string{"o"}}}, "subject:O=o"},
		{x509.Certificate{}, ""},
	} {
		f := match{chains: [][]*x509.Certificate{{&tt.certificate, nil}}}
		if former := formerName(&tt.certificate); strings.HasPrefix(former, "dns:") {
			t.Errorf("%q was the name of somebody else", former)
		}
		if name, err := f.oneName(); name != tt.want || (err == nil) != (tt.want != "") {
			t.Errorf("%q, %v; want %q", name, err, tt.want)
		}
	}
}

func TestLists(t *testing.T) {
	t.Parallel()
	s, ca, other := setUp(t), testca.New(t, "ca"), testca.New(t, "other")
	s.must("certs/app", &conclavev1.CertRole{Certificate: ca.PEM() + other.PEM()})
	between := ca.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "between"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign})
	gone, below := ca.Issue(x509.Certificate{}), between.Issue(x509.Certificate{})
	twin := other.Issue(x509.Certificate{SerialNumber: gone.Certificate.SerialNumber})
	refused := func(what string, want bool, shown ...*testca.Pair) {
		t.Helper()
		if _, err := s.login("", shown...); want != fault.Is(err, fault.Unauthenticated) || !want && err != nil {
			t.Errorf("%s: %v", what, err)
		}
	}
	refused("before the list", false, gone)
	s.must("crls/ca", &conclavev1.CertCRL{Crl: ca.Revoke(1, gone, between)})
	refused("revoked", true, gone)
	refused("the same number of another authority", false, twin)
	refused("issued by a revoked authority", true, below, between)
	out := enginetest.Call[*conclavev1.CertCRLResponse](t, s.Mount, engine.Read, "crls/ca", &conclavev1.CertRequest{})
	if out.Count != 2 || out.Issuer != "CN=ca" {
		t.Errorf("%v", out)
	}
	if _, err := s.Call(engine.Delete, "crls/ca", &conclavev1.CertRequest{}); err != nil {
		t.Fatal(err)
	}
	refused("after the list is gone", false, gone)

	text := ca.Revoke(2, gone)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }))
	s.must("crls/ca", &conclavev1.CertCRL{Url: server.URL})
	refused("on a fetched list", true, gone)
	server.Close()
	fresh := setUp(t) // a node that starts now
	fresh.Mount.State = s.Mount.State
	if _, err := fresh.login("", gone); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("while the server of the list is down: %v", err)
	}
	if _, err := fresh.login("", twin); err != nil {
		t.Errorf("others, while the server is down: %v", err)
	}
}

// Lists come without TLS, so whoever sits in between can send others. A newer list replaced the one
// before whoever had signed it, and a node knew a list by its URL alone, so what an operator had
// fetched anew did not count.
func TestFetchedLists(t *testing.T) {
	t.Parallel()
	s, ca, evil := setUp(t), testca.New(t, "ca"), testca.New(t, "ca") // of the same name
	first, second := ca.Issue(x509.Certificate{}), ca.Issue(x509.Certificate{})
	text := ca.Revoke(2, first)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }))
	defer server.Close()
	s.must("certs/app", &conclavev1.CertRole{Certificate: ca.PEM()})
	s.must("crls/ca", &conclavev1.CertCRL{Url: server.URL})
	refused := func(what string, by *stage, gone *testca.Pair) {
		t.Helper()
		if _, err := by.login("", gone); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("%s: %v", what, err)
		}
	}
	refused("revoked", s, first)
	for what, sent := range map[string]string{"a forged list": evil.Revoke(9), "an older list": ca.Revoke(1)} {
		text = sent
		node := setUp(t) // fetches all anew
		node.Mount.State = s.Mount.State
		refused(what, node, first)
	}
	if _, err := s.login("", second); err != nil {
		t.Fatal(err)
	}
	text = ca.Revoke(3, first, second)
	s.must("crls/ca", &conclavev1.CertCRL{Url: server.URL})
	refused("on the list that an operator has just fetched", s, second)
}

func TestOCSP(t *testing.T) {
	t.Parallel()
	s, ca, other := setUp(t), testca.New(t, "ca"), testca.New(t, "other")
	responder := ca.Issue(x509.Certificate{ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageOCSPSigning}})
	var answer func(serial *x509.Certificate) []byte
	leaf := new(testca.Pair)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if b, _ := io.ReadAll(r.Body); len(b) == 0 || answer == nil {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		_, _ = w.Write(answer(leaf.Certificate))
	}))
	defer server.Close()
	sign := func(status int, about, issuer, signer *testca.Pair, next time.Duration) func(*x509.Certificate) []byte {
		return func(c *x509.Certificate) []byte {
			if about != nil {
				c = about.Certificate
			}
			r := ocsp.Response{
				Status: status, SerialNumber: c.SerialNumber, ThisUpdate: time.Now().Add(-time.Hour), NextUpdate: time.Now().Add(next), IssuerHash: crypto.SHA1,
			}
			if signer != issuer {
				r.Certificate = signer.Certificate
			}
			der, err := ocsp.CreateResponse(issuer.Certificate, signer.Certificate, r, signer.Key)
			if err != nil {
				t.Error(err)
			}
			return der
		}
	}
	s.must("certs/app", &conclavev1.CertRole{Certificate: ca.PEM(), OcspEnabled: true})
	for _, tt := range []struct {
		name   string
		answer func(*x509.Certificate) []byte
		want   fault.Kind
	}{
		{"good", sign(ocsp.Good, nil, ca, ca, time.Hour), 0},
		{"good, by a responder", sign(ocsp.Good, nil, ca, responder, time.Hour), 0},
		{"revoked", sign(ocsp.Revoked, nil, ca, ca, time.Hour), fault.Unauthenticated},
		{"unknown", sign(ocsp.Unknown, nil, ca, ca, time.Hour), fault.Unavailable},
		{"too old", sign(ocsp.Good, nil, ca, ca, -time.Minute), fault.Unavailable},
		{"about another certificate", sign(ocsp.Good, responder, ca, ca, time.Hour), fault.Unavailable},
		{"of another authority", sign(ocsp.Good, nil, other, other, time.Hour), fault.Unavailable},
		{"about another authority's number", sign(ocsp.Good, nil, other, responder, time.Hour), fault.Unavailable},
		{"by another client of the authority", sign(ocsp.Good, nil, ca, ca.Issue(x509.Certificate{}), time.Hour), fault.Unavailable},
		{"nothing", nil, fault.Unavailable},
	} {
		leaf = ca.Issue(x509.Certificate{OCSPServer: []string{server.URL}})
		answer = tt.answer
		for range 2 { // the second time from memory
			_, err := s.login("", leaf)
			if tt.want == 0 && err != nil || tt.want != 0 && !fault.Is(err, tt.want) {
				t.Errorf("%s: %v", tt.name, fault.Detail(err))
			}
		}
	}
	s.must("certs/app", &conclavev1.CertRole{OcspFailOpen: true})
	if _, err := s.login("", leaf); err != nil {
		t.Errorf("open when nobody answers: %v", err)
	}
}

func TestBadSettings(t *testing.T) {
	t.Parallel()
	s, ca := setUp(t), testca.New(t, "ca")
	for path, in := range map[string]*conclavev1.CertRole{
		"certs/a": {}, "certs/b": {Certificate: "x"}, "certs/c": {Certificate: ca.PEM() + "x"}, "certs/d": {Certificate: ca.KeyPEM()}, "certs/-e": {Certificate: ca.PEM()},
		"certs/f": {Certificate: ca.PEM(), RequiredExtensions: []string{"x:y"}}, "certs/g": {Certificate: ca.PEM(), DisplayName: "a\nb"},
	} {
		if _, err := s.Call(engine.Write, path, in); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", path, err)
		}
	}
	for path, in := range map[string]*conclavev1.CertCRL{
		"crls/a": {}, "crls/b": {Crl: "x"}, "crls/c": {Crl: ca.PEM()}, "crls/d": {Url: "http://169.254.169.254/"}, "crls/e": {Url: "file:///etc/passwd"},
	} {
		if _, err := s.Call(engine.Write, path, in); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", path, err)
		}
	}
	if !slices.Equal(enginetest.Call[*conclavev1.NameList](t, s.Mount, engine.List, "certs", &conclavev1.NamesRequest{}).Keys, nil) {
		t.Error("a refused role is there")
	}
}

func TestConformance(t *testing.T) {
	t.Parallel()
	ca, now := testca.New(t, "ca"), time.Now()
	login := []authtest.Login{{Path: "login", Input: &conclavev1.CertLoginRequest{}}}
	authtest.Run(t, authtest.Method{
		Engine: Engine(),
		Setup: []enginetest.Example{
			{Verb: engine.Write, Path: "certs/app", Input: &conclavev1.CertRole{Certificate: ca.PEM()}},
			{Verb: engine.Write, Path: "crls/ca", Input: &conclavev1.CertCRL{Crl: ca.Revoke(1)}},
		},
		Good: login, Now: func() time.Time { return now },
		From: engine.Call{Certificates: []*x509.Certificate{ca.SPIFFE("spiffe://a.example/b").Certificate}},
	})
}

func FuzzOCSP(f *testing.F) {
	ca := testca.New(f, "ca")
	leaf := ca.Issue(x509.Certificate{})
	der, err := ocsp.CreateResponse(ca.Certificate, ca.Certificate, ocsp.Response{
		SerialNumber: leaf.Certificate.SerialNumber, ThisUpdate: time.Now(), NextUpdate: time.Now().Add(time.Hour), IssuerHash: crypto.SHA256,
	}, ca.Key)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(der)
	q := &question{leaf: leaf.Certificate, issuer: ca.Certificate, match: &match{trusted: &trusted{role: &conclavev1.CertRole{}}}}
	if v, err := q.judge(der, time.Now()); err != nil || v.revoked {
		f.Fatal(v, err)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := q.judge(b, time.Now()); err == nil && !slices.Equal(b, der) {
			t.Errorf("an altered answer counts: %x", b)
		}
	})
}

func FuzzList(f *testing.F) {
	ca := testca.New(f, "ca")
	f.Add([]byte(ca.Revoke(1, ca)))
	f.Fuzz(func(_ *testing.T, b []byte) {
		_, _ = parseList(b)
		_, _, _ = parseCRL(b)
	})
}

func FuzzChain(f *testing.F) {
	f.Add("0a1b/12345")
	f.Add("0a1b/")
	f.Fuzz(func(t *testing.T, text string) {
		if id, ok := parseID(text); ok && len(id.KeyID) == 0 {
			t.Fatal("an empty key ID would match every CA without one")
		}
	})
}

func FuzzExtension(f *testing.F) {
	f.Add("1.3.6.1.4.1.1:value*")
	f.Add("hex:2.5.29.17:3082")
	f.Fuzz(func(t *testing.T, rule string) {
		if e, err := parseExtension(rule); err == nil && e == nil {
			t.Fatal("neither a rule nor an error")
		}
	})
}
