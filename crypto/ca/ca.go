// Package ca is the cluster's own certificate authority, and reads who a certificate speaks for.
//
// A certificate names its holder in one URI, conclave://CLUSTER/ROLE/NAME, and in nothing else:
// host names are there for tools that insist on them, and members recognise each other wherever
// they run. Whoever asks for a certificate proves the key; what the certificate says is decided by
// the authority alone.
package ca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"time"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	authorityLife = 10 * 365 * 24 * time.Hour
	maxRequest    = 16 << 10

	// Certificates count from before they were issued, so that a peer whose clock is behind takes
	// them.
	backdated          = time.Hour
	authorityBackdated = 24 * time.Hour
)

// Authority signs the certificates of one cluster. It is immutable and safe for many goroutines.
type Authority struct {
	cluster     string
	certificate *x509.Certificate
	key         crypto.Signer
}

// Terms are what a certificate is to say.
type Terms struct {
	Subject Subject
	Now     time.Time
	TTL     time.Duration // shortened to the end of the authority's own certificate
	Hosts   []string      // DNS names and IP addresses of a node
	// Renews is the serial number of the certificate that this one renews, if any. See Lineage.
	Renews string
}

// New returns an authority with a new key, valid for ten years.
func New(cluster string, now time.Time) (*Authority, error) {
	if err := checkCluster(cluster); err != nil {
		return nil, err
	}
	key, err := NewKey()
	if err != nil {
		return nil, err
	}
	template := authorityTemplate(cluster, now)
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "cannot create the CA")
	}
	return load(der, key)
}

// authorityTemplate sets no length of paths: an authority certifies the one after it, see Next.
func authorityTemplate(cluster string, now time.Time) *x509.Certificate {
	return &x509.Certificate{
		SerialNumber:          newSerial(),
		Subject:               pkix.Name{CommonName: "Conclave " + cluster},
		URIs:                  authorityURI(cluster),
		NotBefore:             now.Add(-authorityBackdated),
		NotAfter:              now.Add(authorityLife),
		KeyUsage:              x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
	}
}

// Load returns the authority of a DER certificate and its PKCS #8 key.
func Load(certificate []byte, key *secret.Bytes) (*Authority, error) {
	signer, err := signerOf(&pem.Block{Bytes: key.Expose()})
	if err != nil {
		return nil, err
	}
	return load(certificate, signer)
}

func load(der []byte, key crypto.Signer) (*Authority, error) {
	c, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "cannot read the CA certificate")
	}
	cluster, ok := authorityCluster(c)
	if !ok {
		return nil, fault.New(fault.Invalid, "this is not a Conclave CA certificate")
	}
	public, ok := c.PublicKey.(interface{ Equal(crypto.PublicKey) bool })
	if !ok || !public.Equal(key.Public()) {
		return nil, fault.New(fault.Invalid, "the CA key does not match the CA certificate")
	}
	return &Authority{cluster, c, key}, nil
}

// Cluster is the id of the cluster whose certificates the authority signs.
func (a *Authority) Cluster() string { return a.cluster }

// Certificate is the authority's own certificate, DER.
func (a *Authority) Certificate() []byte { return a.certificate.Raw }

// Serial is the serial number of the authority's own certificate.
func (a *Authority) Serial() string { return Serial(a.certificate) }

// Made is when the authority was made.
func (a *Authority) Made() time.Time { return Made(a.certificate) }

// Made is when an authority was made, by its certificate.
func Made(authority *x509.Certificate) time.Time { return authority.NotBefore.Add(authorityBackdated) }

// Expires is when the authority's own certificate ends.
func (a *Authority) Expires() time.Time { return a.certificate.NotAfter }

// Key is the authority's private key, PKCS #8 DER, for storage inside the sealed state.
func (a *Authority) Key() *secret.Bytes {
	der, err := x509.MarshalPKCS8PrivateKey(a.key)
	if err != nil {
		panic(err) // every key that load takes can be written
	}
	return secret.Own(der)
}

// Sign signs a SHA-256 digest, by ECDSA in ASN.1. Who has the authority's certificate can check it.
func (a *Authority) Sign(digest []byte) ([]byte, error) {
	return a.key.Sign(rand.Reader, digest, crypto.SHA256)
}

// Issue signs a certificate for the key of a PKCS #10 request, DER. Of the request only the key
// counts, and that it signed the request; everything else comes from the terms. The certificate
// works on both ends of a TLS connection.
func (a *Authority) Issue(request []byte, t Terms) (der []byte, serial string, err error) {
	key, err := provenKey(request)
	if err != nil {
		return nil, "", err
	}
	template, err := a.template(t)
	if err != nil {
		return nil, "", err
	}
	der, err = x509.CreateCertificate(rand.Reader, template, a.certificate, key, a.key)
	if err != nil {
		return nil, "", fault.Wrap(err, fault.Internal, "the certificate could not be signed")
	}
	return der, Serial(template), nil
}

func (a *Authority) template(t Terms) (*x509.Certificate, error) {
	if err := t.Subject.check(); err != nil {
		return nil, err
	}
	if t.Subject.Cluster != a.cluster {
		return nil, fault.New(fault.Invalid, "this CA signs only for cluster %s", a.cluster)
	}
	if t.TTL < time.Second {
		return nil, fault.New(fault.Invalid, "a certificate must be valid for at least one second")
	}
	end := t.Now.Add(t.TTL)
	if last := a.certificate.NotAfter; end.After(last) {
		end = last
	}
	if !end.After(t.Now) {
		return nil, fault.New(fault.Precondition, "the cluster CA has expired; rotate it first")
	}
	template := &x509.Certificate{
		SerialNumber:          newSerial(),
		Subject:               pkix.Name{CommonName: t.Subject.Name},
		URIs:                  t.Subject.uris(),
		NotBefore:             t.Now.Add(-min(backdated, t.TTL)),
		NotAfter:              end,
		KeyUsage:              x509.KeyUsageDigitalSignature,
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		BasicConstraintsValid: true,
	}
	if t.Renews != "" {
		if _, ok := template.SerialNumber.SetString(Lineage(t.Renews)+Serial(template)[lineageDigits:], 16); !ok {
			return nil, fault.New(fault.Internal, "the serial number of the renewed certificate is invalid")
		}
	}
	return template, addHosts(template, t)
}

func provenKey(request []byte) (crypto.PublicKey, error) {
	if len(request) > maxRequest {
		return nil, fault.New(fault.Invalid, "the certificate request is longer than %d bytes", maxRequest)
	}
	r, err := x509.ParseCertificateRequest(request)
	if err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "this is not a PKCS #10 certificate request in DER")
	}
	if !strong(r.PublicKey) {
		return nil, fault.New(fault.Invalid,
			"the key must be Ed25519, or ECDSA on P-256 or larger; generate a new key")
	}
	if err := r.CheckSignature(); err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "the signature of the certificate request does not match its public key")
	}
	return r.PublicKey, nil
}

func strong(key crypto.PublicKey) bool {
	switch k := key.(type) {
	case *ecdsa.PublicKey:
		return k.Curve.Params().BitSize >= 256
	case ed25519.PublicKey:
		return true
	}
	return false
}

func newSerial() *big.Int {
	var b [16]byte
	_, _ = rand.Read(b[:])
	return new(big.Int).SetBytes(b[:])
}

// Serial is a certificate's serial number as people and revocations write it: 32 lower-case
// hexadecimal digits.
func Serial(c *x509.Certificate) string { return fmt.Sprintf("%032x", c.SerialNumber) }

const lineageDigits = 16

// Lineage returns the first half of a serial number, which a certificate shares with its renewals.
// A serial number thus leads to its holder long after that certificate has expired. It returns
// anything else unchanged.
func Lineage(serial string) string {
	if len(serial) != 2*lineageDigits {
		return serial
	}
	return serial[:lineageDigits]
}

// ClusterOf returns the ID of the cluster that a CA certificate belongs to, or "".
func ClusterOf(authority *x509.Certificate) string {
	cluster, _ := authorityCluster(authority)
	return cluster
}
