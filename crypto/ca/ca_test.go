package ca

import (
	"bytes"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"regexp"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var (
	now  = time.Date(2030, 1, 2, 3, 4, 5, 0, time.UTC)
	n1   = Subject{Cluster: "c1", Role: Node, Name: "n1", Incarnation: 17}
	bill = Subject{Cluster: "c1", Role: Client, Name: "billing"}
)

func authority(t testing.TB) *Authority {
	t.Helper()
	a, err := New("c1", now)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func request(t testing.TB, key crypto.Signer) []byte {
	t.Helper()
	r, err := Request(key)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func issue(t testing.TB, a *Authority, terms Terms) (*x509.Certificate, *ecdsa.PrivateKey) {
	t.Helper()
	key, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	der, serial, err := a.Issue(request(t, key), terms)
	if err != nil {
		t.Fatal(err)
	}
	c, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	if serial != Serial(c) || !regexp.MustCompile(`^[0-9a-f]{32}$`).MatchString(serial) {
		t.Errorf("serial %q, the certificate says %q", serial, Serial(c))
	}
	return c, key
}

func pool(a *Authority) *x509.CertPool {
	p := x509.NewCertPool()
	p.AddCert(a.certificate)
	return p
}

func TestIssue(t *testing.T) {
	t.Parallel()
	a := authority(t)
	for _, s := range []Subject{n1, bill, {Cluster: "c1", Role: Operator, Name: "alice@example.com"}} {
		c, _ := issue(t, a, Terms{Subject: s, Now: now, TTL: 24 * time.Hour})
		got, err := Verify([]*x509.Certificate{c}, pool(a), now)
		if err != nil || got != s {
			t.Errorf("%v: identified as %v, %v", s, got, err)
		}
		if !c.NotBefore.Equal(now.Add(-time.Hour)) || !c.NotAfter.Equal(now.Add(24*time.Hour)) {
			t.Errorf("valid from %v to %v", c.NotBefore, c.NotAfter)
		}
	}
}

func TestShortAndLongLives(t *testing.T) {
	t.Parallel()
	a := authority(t)
	c, _ := issue(t, a, Terms{Subject: bill, Now: now, TTL: time.Minute})
	if !c.NotBefore.Equal(now.Add(-time.Minute)) || !c.NotAfter.Equal(now.Add(time.Minute)) {
		t.Errorf("a certificate of a minute is valid from %v to %v", c.NotBefore, c.NotAfter)
	}
	c, _ = issue(t, a, Terms{Subject: bill, Now: now, TTL: 100 * 365 * 24 * time.Hour})
	if !c.NotAfter.Equal(a.certificate.NotAfter) {
		t.Errorf("valid until %v, past the authority's end", c.NotAfter)
	}
}

func TestHosts(t *testing.T) {
	t.Parallel()
	a := authority(t)
	terms := Terms{Subject: n1, Now: now, TTL: time.Hour, Hosts: []string{"N1.example.com", "localhost", "10.0.0.1", "::1"}}
	c, _ := issue(t, a, terms)
	if diff := cmp.Diff([]string{"n1.example.com", "localhost"}, c.DNSNames); diff != "" {
		t.Error(diff)
	}
	for _, h := range []string{"n1.example.com", "10.0.0.1", "::1"} {
		if err := c.VerifyHostname(h); err != nil {
			t.Error(err)
		}
	}
}

func TestIssueRefuses(t *testing.T) {
	t.Parallel()
	a := authority(t)
	key, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	good := request(t, key)
	rsaKey, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		t.Fatal(err)
	}
	weak, err := ecdsa.GenerateKey(elliptic.P224(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	forged := bytes.Clone(good)
	forged[len(forged)-1] ^= 1
	hour := Terms{Subject: bill, Now: now, TTL: time.Hour}
	with := func(change func(*Terms)) Terms { x := hour; change(&x); return x }
	for name, c := range map[string]struct {
		request []byte
		terms   Terms
		kind    fault.Kind
	}{
		"empty request":     {nil, hour, fault.Invalid},
		"huge request":      {make([]byte, maxRequest+1), hour, fault.Invalid},
		"forged request":    {forged, hour, fault.Invalid},
		"RSA":               {request(t, rsaKey), hour, fault.Invalid},
		"weak curve":        {request(t, weak), hour, fault.Invalid},
		"no role":           {good, with(func(x *Terms) { x.Subject.Role = 0 }), fault.Invalid},
		"other cluster":     {good, with(func(x *Terms) { x.Subject.Cluster = "c2" }), fault.Invalid},
		"upper case":        {good, with(func(x *Terms) { x.Subject.Name = "Billing" }), fault.Invalid},
		"incarnation":       {good, with(func(x *Terms) { x.Subject.Incarnation = 1 }), fault.Invalid},
		"no life":           {good, with(func(x *Terms) { x.TTL = 0 }), fault.Invalid},
		"authority ended":   {good, with(func(x *Terms) { x.Now = now.Add(2 * authorityLife) }), fault.Precondition},
		"hosts of a client": {good, with(func(x *Terms) { x.Hosts = []string{"n1"} }), fault.Invalid},
		"wildcard host":     {good, Terms{Subject: n1, Now: now, TTL: time.Hour, Hosts: []string{"*.example.com"}}, fault.Invalid},
		"zoned address":     {good, Terms{Subject: n1, Now: now, TTL: time.Hour, Hosts: []string{"fe80::1%eth0"}}, fault.Invalid},
		"many hosts":        {good, Terms{Subject: n1, Now: now, TTL: time.Hour, Hosts: make([]string, maxHosts+1)}, fault.Invalid},
	} {
		if der, _, err := a.Issue(c.request, c.terms); !fault.Is(err, c.kind) || der != nil {
			t.Errorf("%s: %v, want %v", name, err, c.kind)
		}
	}
	_, ed, _ := ed25519.GenerateKey(rand.Reader)
	if _, _, err := a.Issue(request(t, ed), hour); err != nil {
		t.Errorf("Ed25519: %v", err)
	}
}

// What a request asks for beyond its key has no effect.
func TestRequestDecidesNothing(t *testing.T) {
	t.Parallel()
	a := authority(t)
	key, _ := NewKey()
	greedy, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{URIs: n1.uris(), DNSNames: []string{"n1"}}, key)
	if err != nil {
		t.Fatal(err)
	}
	der, _, err := a.Issue(greedy, Terms{Subject: bill, Now: now, TTL: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	c, _ := x509.ParseCertificate(der)
	if got, err := Identify(c); got != bill || err != nil || len(c.DNSNames) != 0 {
		t.Errorf("got %v, %v with hosts %v", got, err, c.DNSNames)
	}
}

func TestVerifyRefuses(t *testing.T) {
	t.Parallel()
	a, other := authority(t), authority(t)
	c, key := issue(t, a, Terms{Subject: n1, Now: now, TTL: time.Hour})
	template := &x509.Certificate{SerialNumber: newSerial(), URIs: n1.uris(), NotBefore: now, NotAfter: now.Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	selfSigned, _ := x509.ParseCertificate(der)
	der, err = x509.CreateCertificate(rand.Reader, template, c, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	signedByNode, _ := x509.ParseCertificate(der)
	for name, v := range map[string]struct {
		chain []*x509.Certificate
		roots *x509.CertPool
		now   time.Time
	}{
		"nothing":            {nil, pool(a), now},
		"other authority":    {[]*x509.Certificate{c}, pool(other), now},
		"expired":            {[]*x509.Certificate{c}, pool(a), now.Add(2 * time.Hour)},
		"not yet valid":      {[]*x509.Certificate{c}, pool(a), now.Add(-2 * time.Hour)},
		"self-signed":        {[]*x509.Certificate{selfSigned}, pool(a), now},
		"signed by a node":   {[]*x509.Certificate{signedByNode, c}, pool(a), now},
		"authority's own":    {[]*x509.Certificate{a.certificate}, pool(a), now},
		"system roots alone": {[]*x509.Certificate{c}, x509.NewCertPool(), now},
	} {
		if s, err := Verify(v.chain, v.roots, v.now); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("%s: took it for %v, %v", name, s, err)
		}
	}
}

func TestLoad(t *testing.T) {
	t.Parallel()
	a := authority(t)
	b, err := Load(a.Certificate(), a.Key())
	if err != nil {
		t.Fatal(err)
	}
	c, _ := issue(t, b, Terms{Subject: n1, Now: now, TTL: time.Hour})
	if _, err := Verify([]*x509.Certificate{c}, pool(a), now); err != nil || b.Cluster() != "c1" {
		t.Errorf("the loaded authority of %q is another: %v", b.Cluster(), err)
	}
	leafKey, _ := x509.MarshalPKCS8PrivateKey(mustKey(t))
	for name, v := range map[string]struct {
		certificate []byte
		key         *secret.Bytes
	}{
		"other key":      {a.Certificate(), authority(t).Key()},
		"no key":         {a.Certificate(), secret.Own(nil)},
		"no certificate": {nil, a.Key()},
		"node":           {c.Raw, secret.Own(leafKey)},
	} {
		if _, err := Load(v.certificate, v.key); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := New("Not A Cluster", now); !fault.Is(err, fault.Invalid) {
		t.Errorf("bad cluster id: %v", err)
	}
}

func mustKey(t testing.TB) *ecdsa.PrivateKey {
	t.Helper()
	key, err := NewKey()
	if err != nil {
		t.Fatal(err)
	}
	return key
}

// Both ends of a TLS connection prove themselves with certificates of one kind, and know each other
// by URI.
func TestTLS(t *testing.T) {
	t.Parallel()
	a := authority(t)
	config := func(s Subject, seen *Subject) *tls.Config {
		c, key := issue(t, a, Terms{Subject: s, Now: now, TTL: time.Hour})
		return &tls.Config{
			MinVersion:         tls.VersionTLS13,
			Certificates:       []tls.Certificate{{Certificate: [][]byte{c.Raw}, PrivateKey: key}},
			ClientAuth:         tls.RequireAnyClientCert,
			InsecureSkipVerify: true, // VerifyConnection does it, by URI
			VerifyConnection: func(state tls.ConnectionState) (err error) {
				*seen, err = Verify(state.PeerCertificates, pool(a), now)
				return err
			},
		}
	}
	var client, server Subject
	left, right := net.Pipe()
	served := make(chan error, 1)
	go func() {
		served <- errors.Join(tls.Server(right, config(n1, &client)).Handshake(), right.Close())
	}()
	if err := tls.Client(left, config(bill, &server)).Handshake(); err != nil {
		t.Error(err)
	}
	_ = left.Close()
	if err := <-served; err != nil {
		t.Error(err)
	}
	if client != bill || server != n1 {
		t.Errorf("the server saw %v, the client %v", client, server)
	}
}
