package scenario

import (
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/engine/ssh"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// NewIncidentWithPKI is NewIncident with MountPKI, and with the SSH engine available.
func NewIncidentWithPKI(t *testing.T) *Incident {
	r := NewIncident(t, pki.Engine(), ssh.Engine())
	r.Node.Clock = time.Now() // audit records have the time of the machine
	r.MountPKI()
	return r
}

// MountPKI creates the issuers root and leaf (the default), and the roles web, api and fast (with
// no_store). It returns the root's certificate.
func (s *Stage) MountPKI() string {
	s.Helper()
	s.Op(engine.Write, "sys/mounts/pki", `{"type": "pki", "config": {"max_lease_ttl": "87600h"}}`)
	root := s.Op(engine.Write, "pki/root/generate/internal", `{"common_name": "Root", "issuer_name": "root", "key_type": "ec", "ttl": "87600h"}`)
	csr := s.Op(engine.Write, "pki/intermediate/generate/internal", `{"common_name": "Leaf", "key_type": "ec"}`).Text("csr")
	signed := s.Op(engine.Write, "pki/root/sign-intermediate", fmt.Sprintf(`{"csr": %q, "common_name": "Leaf", "ttl": "43800h"}`, csr))
	imported := s.Op(engine.Write, "pki/intermediate/set-signed", fmt.Sprintf(`{"certificate": %q}`, signed.Text("certificate")))
	s.Op(engine.Patch, fmt.Sprint("pki/issuer/", imported["imported_issuers"].([]any)[0]), `{"issuer_name": "leaf"}`)
	s.Op(engine.Write, "pki/config/issuers", `{"default": "leaf"}`)
	for role, more := range map[string]string{"web": `"ttl": "2160h", "environment": "prod"`, "api": `"ttl": "1h"`, "fast": `"ttl": "1h", "max_ttl": "1h", "no_store": true`} {
		s.Op(engine.Write, "pki/roles/"+role, `{"allowed_domains": ["example.com"], "allow_subdomains": true, "key_type": "ec", `+more+`}`)
	}
	s.Policy("issue", `path "pki/*" { capabilities = ["update"] } path "ssh/*" { capabilities = ["update"] }`)
	return root.Text("certificate")
}

// CertificateIn parses the first certificate in PEM text.
func CertificateIn(t testing.TB, text string) *x509.Certificate {
	t.Helper()
	block, _ := pem.Decode([]byte(text))
	if block == nil {
		t.Fatalf("no certificate in %q", text)
	}
	return Certificate(t, block.Bytes)
}

// IssueAs returns the certificate of NAME.example.com.
func (s *Stage) IssueAs(token, path, name string) *x509.Certificate {
	s.Helper()
	out, err := s.As(token, engine.Write, "pki/"+path, `{"common_name": "`+name+`.example.com"}`)
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return CertificateIn(s, out.Text("certificate"))
}

// FetchCRL reads a revocation list anonymously.
func (s *Stage) FetchCRL(path string) ([]byte, error) {
	r := s.Request(engine.Read, path, new(conclavev1.RawRequest))
	r.Certificate = nil
	out, err := s.Do(r)
	list, _ := out.(*conclavev1.RawResponse)
	return list.GetBody(), err
}

// OnCRL returns the first labels of the names of those certificates that a CRL lists.
func (s *Stage) OnCRL(all ...*x509.Certificate) string {
	s.Helper()
	var names []string
	for _, issuer := range []string{"root", "leaf"} {
		der, err := s.FetchCRL("pki/issuer/" + issuer + "/crl/der")
		if err != nil {
			s.Fatal(fault.Detail(err))
		}
		crl, err := x509.ParseRevocationList(der)
		if err != nil {
			s.Fatal(err)
		}
		for _, c := range all {
			if slices.ContainsFunc(crl.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool { return e.SerialNumber.Cmp(c.SerialNumber) == 0 }) {
				names = append(names, strings.TrimSuffix(c.Subject.CommonName, ".example.com"))
			}
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}
