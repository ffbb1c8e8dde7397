package ca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"slices"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

const (
	certificateBlock = "CERTIFICATE"
	keyBlock         = "PRIVATE KEY"
)

// NewKey returns a new ECDSA key on P-256.
func NewKey() (*ecdsa.PrivateKey, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "cannot generate a key")
	}
	return key, nil
}

// Request returns a PKCS #10 request, DER, that proves the key. A node may ask for host names and
// IP addresses; all else the authority decides.
func Request(key crypto.Signer, hosts ...string) ([]byte, error) {
	names, addresses, err := parseHosts(hosts)
	if err != nil {
		return nil, err
	}
	der, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: names, IPAddresses: addresses}, key)
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "the certificate request could not be signed")
	}
	return der, nil
}

// Asked returns the host names and IP addresses that a request asks for.
func Asked(request []byte) (hosts []string) {
	r, err := x509.ParseCertificateRequest(request)
	if err != nil {
		return nil // Issue says why
	}
	hosts = r.DNSNames
	for _, ip := range r.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

// EncodeCertificates returns DER certificates as PEM.
func EncodeCertificates(der ...[]byte) []byte {
	var out []byte
	for _, d := range der {
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: certificateBlock, Bytes: d})...)
	}
	return out
}

// ParseCertificates returns the certificates in PEM text, of which there must be one at least.
func ParseCertificates(text []byte) ([]*x509.Certificate, error) {
	var all []*x509.Certificate
	blocks, _ := pemtext.Blocks(text) // a saved context can have a damaged block
	for _, block := range blocks {
		if block.Type != certificateBlock {
			continue
		}
		c, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fault.Wrap(err, fault.Invalid, "certificate %d of the PEM text cannot be read", len(all)+1)
		}
		all = append(all, c)
	}
	if len(all) == 0 {
		return nil, fault.New(fault.Invalid, "no PEM certificate found")
	}
	return all, nil
}

// EncodeKey returns a private key as PKCS #8 PEM.
func EncodeKey(key crypto.Signer) (*secret.Bytes, error) {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "a key of this kind cannot be written to a file")
	}
	defer secret.Wipe(der)
	return secret.Own(pem.EncodeToMemory(&pem.Block{Type: keyBlock, Bytes: der})), nil
}

// ParseKey returns the first private key in PEM text.
func ParseKey(text []byte) (crypto.Signer, error) {
	blocks, _ := pemtext.Blocks(text) // other blocks do not matter
	for _, block := range blocks {
		defer secret.Wipe(block.Bytes)
	}
	i := slices.IndexFunc(blocks, pemtext.IsPrivateKey)
	if i < 0 {
		return nil, fault.New(fault.Invalid, "no PEM private key found")
	}
	return signerOf(blocks[i])
}

func signerOf(block *pem.Block) (crypto.Signer, error) {
	signer, err := pemtext.PrivateKey(block)
	if err != nil {
		return nil, fault.New(fault.Invalid, "%v", err)
	}
	return signer, nil
}
