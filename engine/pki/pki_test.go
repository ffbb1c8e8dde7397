package pki_test

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"strings"
	"testing"
	"testing/cryptotest"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/engine/pki"
)

type (
	fields = map[string]any
	bundle = conclavev1.PKICertificateBundle
)

// mount takes requests as the JSON of the HTTP API, and has a clock that tests move.
type mount struct {
	*enginetest.Mount
	t   testing.TB
	now time.Time
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func newMount(t testing.TB) *mount {
	m := &mount{Mount: enginetest.New(pki.Engine()), t: t, now: time.Now().Truncate(time.Second)}
	m.Now, m.Options.MaxTTL = func() time.Time { return m.now }, 10*365*24*time.Hour
	return m
}

// newCA has the root "root", and the role "web" for names below example.com.
func newCA(t testing.TB) *mount {
	m := newMount(t)
	m.write("root/generate/internal", fields{"common_name": "Root", "issuer_name": "root", "key_type": "ec", "ttl": "365d"})
	m.write("roles/web", fields{"allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "ttl": "1h"})
	return m
}

func (m *mount) do(verb engine.Verb, path string, in fields) (proto.Message, error) {
	for i := range m.Engine.Routes {
		r := &m.Engine.Routes[i]
		if _, ok := r.Match(path); !ok || r.Verb != verb {
			continue
		}
		if r.Raw != nil {
			return m.Call(verb, path, new(conclavev1.RawRequest))
		}
		text, _, err := r.Known(must(json.Marshal(in)))
		if err != nil {
			return nil, err
		}
		input, err := r.Decode(text)
		if err != nil {
			return nil, err
		}
		return m.Call(verb, path, input)
	}
	m.t.Fatalf("no route for %s %s", verb, path)
	return nil, nil
}

func (m *mount) ok(verb engine.Verb, path string, in fields) proto.Message {
	m.t.Helper()
	out, err := m.do(verb, path, in)
	if err != nil {
		m.t.Fatalf("%s %s: %v", verb, path, err)
	}
	return out
}

func (m *mount) write(path string, in fields) proto.Message {
	m.t.Helper()
	return m.ok(engine.Write, path, in)
}

func (m *mount) rejects(path string, in fields, want string) {
	m.t.Helper()
	if _, err := m.do(engine.Write, path, in); err == nil || !strings.Contains(err.Error(), want) {
		m.t.Errorf("%s with %.200v: got %v, want an error with %q", path, in, err, want)
	}
}

func (m *mount) issue(path string, in fields) (*bundle, *x509.Certificate) {
	m.t.Helper()
	b := m.write(path, in).(*bundle)
	return b, parse(b.Certificate)
}

func (m *mount) issuer(ref string) *conclavev1.PKIIssuer {
	m.t.Helper()
	return m.ok(engine.Read, "issuer/"+ref, nil).(*conclavev1.PKIIssuer)
}

// intermediate adds an issuer whose parent is in the same mount.
func (m *mount) intermediate(name, parent string, in fields) {
	m.t.Helper()
	in["csr"] = m.write("intermediate/generate/internal", fields{"common_name": name, "key_type": "ec"}).(*conclavev1.PKICSR).Csr
	signed, _ := m.issue("issuer/"+parent+"/sign-intermediate", in)
	id := m.write("intermediate/set-signed", fields{"certificate": signed.Certificate}).(*conclavev1.PKIImportResult).ImportedIssuers[0]
	m.ok(engine.Patch, "issuer/"+id, fields{"issuer_name": name})
}

// crl returns an issuer's CRL after verifying its signature.
func (m *mount) crl(ref string) *x509.RevocationList {
	m.t.Helper()
	list := must(x509.ParseRevocationList(m.ok(engine.Read, "issuer/"+ref+"/crl/der", nil).(*conclavev1.RawResponse).Body))
	if err := list.CheckSignatureFrom(parse(m.issuer(ref).Certificate)); err != nil {
		m.t.Fatal(err)
	}
	return list
}

// advance moves the clock, and does what is then due.
func (m *mount) advance(d time.Duration) {
	m.t.Helper()
	m.now = m.now.Add(d)
	for range 1000 {
		n, err := m.Due()
		if err != nil {
			m.t.Fatal(err)
		}
		if n == 0 {
			m.Expire()
			return
		}
	}
	m.t.Fatal("the scheduled work never ends")
}

func (m *mount) verify(b *bundle, root string) error {
	opts := x509.VerifyOptions{Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool(), CurrentTime: m.now}
	opts.Roots.AddCert(parse(root))
	opts.Intermediates.AppendCertsFromPEM([]byte(strings.Join(b.CaChain, "\n")))
	_, err := parse(b.Certificate).Verify(opts)
	return err
}

func parse(text string) *x509.Certificate {
	block, rest := pem.Decode([]byte(text))
	if block.Type != "CERTIFICATE" {
		return parse(string(rest))
	}
	return must(x509.ParseCertificate(block.Bytes))
}

func toPEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func newKey() crypto.Signer { return must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)) }

func newCSR(template *x509.CertificateRequest) string {
	return toPEM("CERTIFICATE REQUEST", must(x509.CreateCertificateRequest(rand.Reader, template, newKey())))
}

func lists(crl *x509.RevocationList, cert *x509.Certificate) bool {
	for _, e := range crl.RevokedCertificateEntries {
		if e.SerialNumber.Cmp(cert.SerialNumber) == 0 {
			return true
		}
	}
	return false
}

func TestConformance(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1) // the damage that Run does depends on the keys
	write := func(path string, in proto.Message) enginetest.Example {
		return enginetest.Example{Verb: engine.Write, Path: path, Input: in}
	}
	enginetest.Run(t, pki.Engine(),
		write("root/generate/internal", &conclavev1.PKICARequest{CommonName: "Root", KeyType: "ec", IssuerName: "a", NotAfter: "2040-01-01T00:00:00Z"}),
		write("roles/a", &conclavev1.PKIRole{AllowAnyName: true, KeyType: "ec", GenerateLease: true}),
		write("roles/b", &conclavev1.PKIRole{AllowAnyName: true, KeyType: "ed25519", NoStore: true}),
		write("issue/a", &conclavev1.PKIIssueRequest{CommonName: "a.example.com"}),
		write("issue/b", &conclavev1.PKIIssueRequest{CommonName: "b.example.com"}),
		write("sign-verbatim", &conclavev1.PKIIssueRequest{Csr: newCSR(&x509.CertificateRequest{DNSNames: []string{"c.example.com"}})}),
		write("intermediate/generate/exported", &conclavev1.PKICARequest{CommonName: "Intermediate", KeyType: "ec"}),
		enginetest.Example{Verb: engine.Read, Path: "crl", Input: new(conclavev1.RawRequest)},
	)
}

func TestRootIntermediateLeaf(t *testing.T) {
	t.Parallel()
	m := newCA(t)
	m.intermediate("issuing", "root", fields{"ttl": "30d"})
	m.write("config/issuers", fields{"default": "issuing"})
	issued, leaf := m.issue("issue/web", fields{"common_name": "a.example.com"})
	signed, other := m.issue("sign/web", fields{"common_name": "b.example.com", "csr": newCSR(new(x509.CertificateRequest))})
	for _, b := range []*bundle{issued, signed} {
		if err := m.verify(b, m.issuer("root").Certificate); err != nil || len(b.CaChain) != 2 || b.Expiration != m.now.Add(time.Hour).Unix() {
			t.Errorf("chain of %d, expiration %d: %v", len(b.CaChain), b.Expiration, err)
		}
	}
	m.write("revoke", fields{"serial_number": strings.ToUpper(strings.ReplaceAll(issued.SerialNumber, ":", "-"))})
	if list := m.crl("issuing"); !lists(list, leaf) || lists(list, other) || lists(m.crl("root"), leaf) {
		t.Error("only the CRL of its issuer must list the revoked certificate")
	}
}
