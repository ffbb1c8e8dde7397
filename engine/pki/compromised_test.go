package pki_test

import (
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

const newKeyAdvice = "generate a new key"

// forgetNotes leaves the records that release 0.3.0 has written for a revocation.
func (m *mount) forgetNotes() {
	tx := m.State.Begin()
	for path := range tx.Scan(engine.Private+"compromised/", "") {
		tx.Delete(path)
	}
	m.State.Commit(tx)
}

// Only ACME rejected a compromised key. Sign warned of it, and the routes for CAs ignored it.
func TestCompromisedKeysAreNotCertified(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		reason           string
		unnoted, expired bool
	}{
		"compromised": {reason: "key_compromise"}, "by 0.3.0": {reason: "key_compromise", unnoted: true}, "expired": {reason: "key_compromise", expired: true},
		"no reason": {}, "superseded": {reason: "superseded"}, "the CA's fault": {reason: "ca_compromise"},
	} {
		t.Run(name, func(t *testing.T) {
			m, own := newCA(t), testca.New(t, "Own")
			key := own.Key
			csr := toPEM("CERTIFICATE REQUEST", must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{Subject: pkix.Name{CommonName: "a.example.com"}}, key)))
			b, _ := m.issue("sign/web", fields{"csr": csr})
			if c.expired {
				m.now = m.now.Add(2 * time.Hour)
			}
			m.write("revoke", fields{"certificate": b.Certificate, "reason": c.reason})
			if c.unnoted {
				m.forgetNotes()
			}
			m.write("keys/import", fields{"pem_bundle": own.KeyPEM(), "key_name": "own"})
			for paths, in := range map[string]fields{
				"sign/web issuer/root/sign/web sign-verbatim sign-verbatim/web issuer/root/sign-verbatim": {"csr": csr, "ttl": "1h"},
				"root/sign-intermediate issuer/root/sign-intermediate":                                    {"csr": csr, "ttl": "1h"},
				"root/sign-self-issued issuer/root/sign-self-issued":                                      {"certificate": own.PEM()},
				"root/generate/existing": {"common_name": "Again", "key_ref": "own"},
			} {
				for path := range strings.FieldsSeq(paths) {
					if c.reason == "key_compromise" {
						m.rejects(path, in, newKeyAdvice)
					} else {
						m.write(path, in)
					}
				}
			}
		})
	}
}

// The mount noted only the keys of certificates that it had signed itself.
func TestCompromisedKeyOfAnImportedIssuerIsNotCertified(t *testing.T) {
	t.Parallel()
	for _, unnoted := range []bool{false, true} {
		m, own := newCA(t), testca.New(t, "Own")
		m.write("issuer/"+m.add(own.PEM(), own.KeyPEM())[0]+"/revoke", fields{"reason": "key_compromise"})
		if unnoted {
			m.forgetNotes()
		}
		m.rejects("issuer/root/sign-self-issued", fields{"certificate": own.PEM()}, newKeyAdvice)
	}
}
