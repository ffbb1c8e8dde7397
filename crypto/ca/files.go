package ca

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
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
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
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
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		defer secret.Wipe(block.Bytes)
		switch block.Type {
		case keyBlock:
			return parsePKCS8(block.Bytes)
		case "EC PRIVATE KEY":
			key, err := x509.ParseECPrivateKey(block.Bytes)
			if err != nil {
				return nil, errKey
			}
			return key, nil
		case "ENCRYPTED PRIVATE KEY":
			return nil, fault.New(fault.Invalid, "the private key has a passphrase; write it to a file without one, mode 0600")
		}
	}
	return nil, fault.New(fault.Invalid, "no PEM private key found")
}

// errKey has no cause: parsers may quote what they read.
var errKey = fault.New(fault.Invalid, "the private key cannot be read; it must be PKCS #8")

func parsePKCS8(der []byte) (crypto.Signer, error) {
	key, err := x509.ParsePKCS8PrivateKey(der)
	signer, ok := key.(crypto.Signer)
	if err != nil || !ok {
		return nil, errKey
	}
	return signer, nil
}
