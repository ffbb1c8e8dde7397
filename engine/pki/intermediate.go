package pki

import (
	"bytes"
	"cmp"
	"context"
	"crypto/x509"
	"encoding/hex"
	"slices"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// draftIntermediate applies the limits of the issuer to a CA certificate.
func draftIntermediate(call *engine.Call, ref string, t *x509.Certificate, n Names) (*draft, error) {
	issuer, err := LoadIssuer(call, param(call, "issuer_ref", ref))
	if err != nil {
		return nil, err
	}
	switch left := issuer.remainingPathLength(); {
	case left == 0:
		return nil, invalid("the issuer %s cannot sign a CA, because its remaining path length is zero", issuer.label())
	case left > 0 && t.MaxPathLen >= left:
		return nil, invalid("max_path_length must be less than %d, the remaining path length of the issuer", left)
	case left > 0 && t.MaxPathLen < 0:
		setPathLength(t, left-1)
	}
	n.CommonName = ""
	if err := issuer.checkConstraints(n); err != nil {
		return nil, err
	}
	return newDraft(call, issuer, t)
}

func signIntermediate(_ context.Context, call *engine.Call, in *caRequest) (*certBundle, error) {
	csr, err := ParseCSR([]byte(in.Csr))
	if err != nil {
		return nil, err
	}
	n, err := requestedNames(in)
	if in.UseCsrValues {
		if n.sans()+len(attributes(in)) > 0 || n.SerialNumber != "" || n.CommonName != "" && n.CommonName != csr.Subject.CommonName {
			call.Warn("the names in the request are ignored, because use_csr_values takes them from the CSR")
		}
		n, err = csrNames(csr)
	}
	if err != nil {
		return nil, err
	}
	n.CommonName = cmp.Or(n.CommonName, csr.Subject.CommonName)
	t, err := caTemplate(call, in, n)
	if err != nil {
		return nil, err
	}
	if in.UseCsrValues || !hasSubject(in) || t.Subject.String() == csr.Subject.String() {
		if t.Subject, t.RawSubject = csr.Subject, csr.RawSubject; len(csr.Subject.Names) == 0 {
			return nil, errNoSubject
		}
	}
	if e, ok := extension(csr.Extensions, oidNameConstraints); ok && in.UseCsrValues {
		if hasConstraints(t) {
			return nil, invalid("both the CSR and the request have name constraints; remove one, or omit use_csr_values")
		}
		t.ExtraExtensions = append(t.ExtraExtensions, e)
	}
	if in.Skid != "" {
		if t.SubjectKeyId, err = hex.DecodeString(separators.Replace(in.Skid)); err != nil || len(t.SubjectKeyId) == 0 || len(t.SubjectKeyId) > 64 {
			return nil, invalid("skid must be 1 to 64 bytes in hexadecimal")
		}
	}
	if t.NotAfter, err = caNotAfter(call, in); err != nil {
		return nil, err
	}
	if err := keepIdentity(call, t, csr.PublicKey); err != nil {
		return nil, err
	}
	d, err := draftIntermediate(call, in.IssuerRef, t, n)
	if err != nil {
		return nil, err
	}
	behavior := d.issuer.Settings.GetLeafNotAfterBehavior()
	if !in.EnforceLeafNotAfterBehavior && behavior != "always_enforce_err" && behavior != "truncate" {
		behavior = "permit"
	}
	if err := d.limitToIssuer(call, behavior); err != nil {
		return nil, err
	}
	t.SignatureAlgorithm = algorithmFor(d.issuer.Cert.PublicKey, in.SignatureBits, in.UsePss).x509
	issued, err := d.sign(call, csr.PublicKey)
	if err != nil {
		return nil, err
	}
	out := issued.bundle(in.Format, false)
	out.AuthorityKeyId = nil
	return out, nil
}

func hasConstraints(t *x509.Certificate) bool {
	return len(t.PermittedIPRanges)+len(t.ExcludedIPRanges)+len(slices.Concat(t.PermittedDNSDomains, t.ExcludedDNSDomains,
		t.PermittedURIDomains, t.ExcludedURIDomains, t.PermittedEmailAddresses, t.ExcludedEmailAddresses)) > 0
}

// copyOf returns a template with the subject, validity and extensions of a CA certificate.
func copyOf(cert *x509.Certificate) *x509.Certificate {
	return &x509.Certificate{
		Subject: cert.Subject, RawSubject: cert.RawSubject, SubjectKeyId: cert.SubjectKeyId, NotBefore: cert.NotBefore, NotAfter: cert.NotAfter,
		IsCA: true, BasicConstraintsValid: true, MaxPathLen: cert.MaxPathLen, MaxPathLenZero: cert.MaxPathLenZero,
		ExtraExtensions: extensionsExcept(extensionsExcept(cert.Extensions, fromIssuer...), oidBasicConstraints),
	}
}

func signSelfIssued(_ context.Context, call *engine.Call, in *conclavev1.PKISelfIssuedRequest) (*certBundle, error) {
	cert, err := firstCertificate("certificate", in.Certificate)
	if err != nil {
		return nil, err
	}
	if err := checkImported(1, cert); err != nil {
		return nil, err
	}
	if !bytes.Equal(cert.RawSubject, cert.RawIssuer) {
		return nil, invalid("the certificate is not self-issued")
	}
	d, err := draftIntermediate(call, in.IssuerRef, copyOf(cert), Names{DNS: cert.DNSNames, Emails: cert.EmailAddresses, IPs: cert.IPAddresses, URIs: cert.URIs})
	if err != nil {
		return nil, err
	}
	if in.RequireMatchingCertificateAlgorithms && cert.PublicKeyAlgorithm != d.issuer.Cert.PublicKeyAlgorithm {
		return nil, invalid("the certificate's key type differs from the issuer's")
	}
	issued, err := d.sign(call, cert.PublicKey)
	if err != nil {
		return nil, err
	}
	return issued.bundle("pem", false), nil
}
