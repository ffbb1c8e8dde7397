package pki_test

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"testing"

	"golang.org/x/crypto/ocsp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func FuzzOCSP(f *testing.F) {
	m := newCA(f)
	b, leaf := m.issue("issue/web", cn("a.example.com"))
	f.Add(must(ocsp.CreateRequest(leaf, parse(b.IssuingCa), nil)))
	f.Fuzz(func(t *testing.T, request []byte) {
		if trace := m.Try(engine.Write, "ocsp", &conclavev1.RawRequest{Body: request}); trace.Err != nil && len(request) <= engine.MaxRawBody {
			t.Fatalf("no OCSP response: %v", trace.Err)
		}
	})
}

// FuzzPEM sends text to each field that takes certificates, keys, CSRs, CRLs or names.
func FuzzPEM(f *testing.F) {
	m := newCA(f)
	b, _ := m.issue("issue/web", fields{"common_name": "a.example.com", "format": "pem_bundle"})
	for _, seed := range []string{
		b.Certificate, b.IssuingCa, b.SerialNumber, "1.2.3;UTF8:a", "spiffe://a/b", m.ok(engine.Read, "issuer/root/crl", nil).(*conclavev1.PKICRL).Crl,
		newCSR(&x509.CertificateRequest{Subject: pkix.Name{CommonName: "a.example.com"}}),
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		list := []string{text}
		for _, err := range []error{
			m.Try(engine.Write, "config/ca", &conclavev1.PKIImportRequest{PemBundle: text}).Err,
			m.Try(engine.Write, "sign-verbatim", &conclavev1.PKIIssueRequest{Csr: text}).Err,
			m.Try(engine.Write, "revoke", &conclavev1.PKIRevokeRequest{Certificate: text}).Err,
			m.Try(engine.Write, "revoke", &conclavev1.PKIRevokeRequest{SerialNumber: text}).Err,
			m.Try(engine.Write, "issuer/root/resign-crls", &conclavev1.PKISignCRLRequest{Crls: list}).Err,
			m.Try(engine.Write, "issue/web", &conclavev1.PKIIssueRequest{CommonName: text, AltNames: list}).Err,
			m.Try(engine.Write, "issue/web", &conclavev1.PKIIssueRequest{CommonName: "a.example.com", UriSans: list}).Err,
			m.Try(engine.Write, "issue/web", &conclavev1.PKIIssueRequest{CommonName: "a.example.com", OtherSans: list}).Err,
		} {
			if fault.Is(err, fault.Internal) {
				t.Fatal(err)
			}
		}
	})
}
