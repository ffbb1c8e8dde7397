// Package testca is a certificate authority for tests, such as that of a SPIFFE trust domain.
package testca

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"net/url"
	"testing"
	"time"
)

// Pair is a certificate with its key.
type Pair struct {
	Certificate *x509.Certificate
	Key         *ecdsa.PrivateKey
	t           testing.TB
	issuer      *Pair
}

// New returns an authority that signs for itself.
func New(t testing.TB, name string) *Pair { return NewUntil(t, name, time.Now().Add(time.Hour)) }

// NewUntil is New with another expiration.
func NewUntil(t testing.TB, name string, expires time.Time) *Pair {
	return (&Pair{t: t}).issue(&x509.Certificate{
		NotBefore: time.Now().Add(-time.Hour), NotAfter: expires,
		Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	})
}

// SelfSigned returns a certificate like that of "openssl req -x509": a CA without key usages.
func SelfSigned(t testing.TB, name string) *Pair {
	return (&Pair{t: t}).issue(&x509.Certificate{
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), Subject: pkix.Name{CommonName: name}, IsCA: true, BasicConstraintsValid: true,
	})
}

// Issue returns a certificate for a client, with what the template says besides. One without any
// name is for an organization.
func (p *Pair) Issue(template x509.Certificate) *Pair {
	if template.Subject.String() == "" && len(template.DNSNames)+len(template.EmailAddresses)+len(template.URIs)+len(template.IPAddresses) == 0 {
		template.Subject.Organization = []string{"tests"}
	}
	if !template.IsCA && template.KeyUsage == 0 {
		template.KeyUsage = x509.KeyUsageDigitalSignature
	}
	if !template.IsCA && template.ExtKeyUsage == nil {
		template.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth}
	}
	return p.issue(&template)
}

// SPIFFE returns an X.509 SVID.
func (p *Pair) SPIFFE(id string) *Pair {
	u, err := url.Parse(id)
	if err != nil {
		p.t.Fatal(err)
	}
	return p.Issue(x509.Certificate{URIs: []*url.URL{u}})
}

// Again returns another certificate of the same authority, for the same names and the same key.
func (p *Pair) Again() *Pair {
	template := *p.Certificate
	template.SerialNumber = nil
	return p.issuer.sign(&template, p.Key)
}

func (p *Pair) issue(template *x509.Certificate) *Pair {
	p.t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		p.t.Fatal(err)
	}
	return p.sign(template, key)
}

func (p *Pair) sign(template *x509.Certificate, key *ecdsa.PrivateKey) *Pair {
	p.t.Helper()
	if template.SerialNumber == nil {
		template.SerialNumber, _ = rand.Int(rand.Reader, new(big.Int).Lsh(big.NewInt(1), 100))
	}
	if template.NotAfter.IsZero() {
		template.NotBefore, template.NotAfter = time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	}
	parent, signer := p.Certificate, p.Key
	if parent == nil {
		parent, signer = template, key
	}
	der, err := x509.CreateCertificate(rand.Reader, template, parent, key.Public(), signer)
	if err != nil {
		p.t.Fatal(err)
	}
	c, err := x509.ParseCertificate(der)
	if err != nil {
		p.t.Fatal(err)
	}
	return &Pair{Certificate: c, Key: key, t: p.t, issuer: p}
}

// PEM is the certificate alone.
func (p *Pair) PEM() string {
	return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: p.Certificate.Raw}))
}

// KeyPEM is the key.
func (p *Pair) KeyPEM() string {
	der, err := x509.MarshalPKCS8PrivateKey(p.Key)
	if err != nil {
		p.t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}))
}

// Revoke returns a list that takes certificates back, in PEM.
func (p *Pair) Revoke(number int64, gone ...*Pair) string { return p.RevokeWith(number, nil, gone...) }

// RevokeWith returns a list with extensions of its own.
func (p *Pair) RevokeWith(number int64, extensions []pkix.Extension, gone ...*Pair) string {
	list := &x509.RevocationList{
		Number: big.NewInt(number), ThisUpdate: time.Now().Add(-time.Minute), NextUpdate: time.Now().Add(time.Hour), ExtraExtensions: extensions,
	}
	for _, g := range gone {
		list.RevokedCertificateEntries = append(list.RevokedCertificateEntries, x509.RevocationListEntry{
			SerialNumber: g.Certificate.SerialNumber, RevocationTime: time.Now(),
		})
	}
	der, err := x509.CreateRevocationList(rand.Reader, list, p.Certificate, p.Key)
	if err != nil {
		p.t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "X509 CRL", Bytes: der}))
}
