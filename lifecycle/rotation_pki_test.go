package lifecycle_test

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

const pkiPolicy = `{"path": "secret/tls/*", "renew_before": "30d", "rotator": "pki", "role": "pki/issue/web"}`

// storeCertificate stores an object, or the field "" as bytes.
func storeCertificate(s *scenario.Stage, name string, fields map[string]string) {
	s.Helper()
	object, _ := json.Marshal(fields)
	in := &conclavev1.PutRequest{Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: object}}}
	if fields[""] != "" {
		in = scenario.Put("", fields[""])
	}
	in.Path, in.Metadata = "", &conclavev1.Metadata{Class: conclavev1.Class_CLASS_TLS_CERT.Enum()}
	s.Must(engine.Write, "secret/data/tls/"+name, in)
}

func storedCertificate(s *scenario.Stage, name string) map[string]string {
	s.Helper()
	v := s.Must(engine.Read, "secret/data/tls/"+name, new(conclavev1.GetRequest)).(*conclavev1.GetResponse).Value
	fields := map[string]string{"": string(v.GetBinary())}
	_ = json.Unmarshal(v.GetObject(), &fields) // bytes have none
	return fields
}

// expiring returns a certificate of another CA with 20 days left.
func expiring(t *testing.T, name string) *testca.Pair {
	return testca.New(t, "other").Issue(x509.Certificate{
		Subject: pkix.Name{CommonName: name}, DNSNames: []string{name, "www.example.com"}, IPAddresses: []net.IP{{10, 0, 0, 1}},
		NotBefore: time.Now().Add(-70 * 24 * time.Hour), NotAfter: time.Now().Add(20 * 24 * time.Hour),
	})
}

func TestPKIRotatorRenewsStoredCertificates(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncidentWithPKI(t)
	old, foreign := expiring(t, "shop.example.com"), expiring(t, "shop.example.org")
	forms := map[string]map[string]string{
		"pem":    {"": old.PEM() + old.KeyPEM()},
		"object": {"certificate": old.PEM(), "private_key": old.KeyPEM(), "port": "443"},
		"chain":  {"certificate": old.PEM(), "private_key": old.KeyPEM(), "chain": old.PEM()},
	}
	for name, fields := range forms {
		storeCertificate(r.Stage, name, fields)
	}
	storeCertificate(r.Stage, "keyless", map[string]string{"": old.PEM()})
	storeCertificate(r.Stage, "foreign", map[string]string{"": foreign.PEM() + foreign.KeyPEM()})
	r.Op(engine.Write, "sys/rotation/policies/tls", pkiPolicy)
	r.Until(func() error {
		for name, want := range map[string]string{"pem": "grace", "object": "grace", "chain": "grace", "keyless": "no private key", "foreign": "not allowed by this role"} {
			if got := fmt.Sprint(r.RotationState("tls/" + name)); !strings.Contains(got, want) {
				return fmt.Errorf("%s: %s", name, got)
			}
		}
		return nil
	})
	roots := x509.NewCertPool()
	roots.AddCert(scenario.CertificateIn(t, r.Op(engine.Read, "pki/issuer/root", "").Text("certificate")))
	for name, before := range forms {
		f := storedCertificate(r.Stage, name)
		pair, err := tls.X509KeyPair([]byte(f[""]+f["certificate"]+f["chain"]), []byte(f[""]+f["private_key"]))
		if err != nil || len(pair.Certificate) != 2 || f["port"] != before["port"] || strings.Contains(f[""]+f["private_key"], old.KeyPEM()) {
			t.Fatalf("%s: %d certificates, port %q, %v", name, len(pair.Certificate), f["port"], err)
		}
		between := x509.NewCertPool()
		between.AddCert(scenario.Certificate(t, pair.Certificate[1]))
		for _, host := range []string{"shop.example.com", "www.example.com", "10.0.0.1"} {
			if _, err := pair.Leaf.Verify(x509.VerifyOptions{DNSName: host, Roots: roots, Intermediates: between, CurrentTime: time.Now().Add(80 * 24 * time.Hour)}); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
	}
	if storedCertificate(r.Stage, "keyless")[""] != old.PEM() {
		t.Error("a certificate without its key was replaced")
	}

	// The CA revokes what it has issued, and the order waits for the other CA's certificate.
	leaked := scenario.CertificateIn(t, storedCertificate(r.Stage, "pem")[""])
	r.AwaitTarget(r.Activate(scenario.Statement("path=secret/tls/pem", order.Rotate)), order.Residual, order.Residual, old.Certificate.NotAfter.UTC().Format(time.RFC3339))
	if current := scenario.CertificateIn(t, storedCertificate(r.Stage, "pem")[""]); r.OnCRL(leaked) != "shop" || r.OnCRL(current) != "" {
		t.Errorf("the CRL lists the leaked certificate as %q, and the current one as %q", r.OnCRL(leaked), r.OnCRL(current))
	}
}

func TestPKIRotatorNeedsThePermissionToIssue(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncidentWithPKI(t)
	for rule, allowed := range map[string]bool{
		`environment = "dev" path "pki/issue/web" { capabilities = ["update"] }`:                                      false,
		`path "pki/issue/api" { capabilities = ["update"] }`:                                                          false,
		`path "pki/issue/web" { capabilities = ["update"] allowed_parameters = { common_name = ["a.example.com"] } }`: false,
		`path "pki/issue/web" { capabilities = ["update"] }`:                                                          true,
	} {
		r.Policy("author", rule+` path "sys/rotation/*" { capabilities = ["create", "update", "sudo"] }`)
		if _, err := r.As(r.NamedToken("author", "author").Token, engine.Write, "sys/rotation/policies/tls", pkiPolicy); fault.Is(err, fault.Denied) == allowed || allowed && err != nil {
			t.Errorf("%s: %v", rule, err)
		}
	}
	for _, change := range []string{`"path": "*"`, `"role": ""`, `"role": "pki/issue/wbe"`, `"role": "secret/issue/web"`, `"rotator": "generate"`} {
		if _, err := r.As("", engine.Write, "sys/rotation/policies/tls", "{"+change+"}"); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", change, err)
		}
	}
}

// The writer of a secret could store a self-signed certificate, and so get any name of the role.
func TestPKIRotatorTakesNoNamesFromAWriter(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncidentWithPKI(t)
	r.Op(engine.Write, "sys/rotation/policies/tls", pkiPolicy)
	chosen := expiring(t, "bank.example.com")
	storeCertificate(r.Stage, "chosen", map[string]string{"": chosen.PEM() + chosen.KeyPEM()})
	for _, name := range []string{"held", "revoked"} {
		out := r.Op(engine.Write, "pki/issue/web", `{"common_name": "`+name+`.example.com"}`)
		storeCertificate(r.Stage, name, map[string]string{"certificate": out.Text("certificate"), "private_key": out.Text("private_key")})
		if name == "revoked" {
			r.Op(engine.Write, "pki/revoke", `{"serial_number": "`+out.Text("serial_number")+`"}`)
		}
	}
	rotates := func(name, input, want string) {
		t.Helper()
		r.Op(engine.Write, "sys/rotation/rotate/secret/tls/"+name, input)
		r.Until(func() error {
			if got := fmt.Sprint(r.RotationState("tls/" + name)); !strings.Contains(got, want) {
				return fmt.Errorf("%s: %s", name, got)
			}
			return nil
		})
	}
	rotates("chosen", "", "has not issued its certificate")
	rotates("revoked", "", "its certificate is revoked")
	rotates("held", "", "grace")
	if storedCertificate(r.Stage, "chosen")[""] != chosen.PEM()+chosen.KeyPEM() {
		t.Fatal("a certificate that was stored after the policy was renewed")
	}
	r.Op(engine.Write, "sys/rotation/policies/tls", pkiPolicy)
	rotates("chosen", "", "grace")
}
