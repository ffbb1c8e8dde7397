package pki

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/asn1"
	"errors"
	"io"
	"slices"
	"strings"

	"golang.org/x/crypto/cryptobyte"
	der "golang.org/x/crypto/cryptobyte/asn1"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// algorithm is a signature algorithm. CRLs and OCSP responses are encoded by this package, which
// therefore needs the identifiers of RFC 4055, RFC 5758 and RFC 8410.
type algorithm struct {
	name    string // in Vault's API
	x509    x509.SignatureAlgorithm
	keyType string
	hash    crypto.Hash
	pss     bool
	oid     asn1.ObjectIdentifier
}

func pkcs1(n int) asn1.ObjectIdentifier { return asn1.ObjectIdentifier{1, 2, 840, 113549, 1, 1, n} }

var algorithms = []algorithm{
	{"SHA256WithRSA", x509.SHA256WithRSA, keyRSA, crypto.SHA256, false, pkcs1(11)},
	{"SHA384WithRSA", x509.SHA384WithRSA, keyRSA, crypto.SHA384, false, pkcs1(12)},
	{"SHA512WithRSA", x509.SHA512WithRSA, keyRSA, crypto.SHA512, false, pkcs1(13)},
	{"SHA256WithRSAPSS", x509.SHA256WithRSAPSS, keyRSA, crypto.SHA256, true, pkcs1(10)},
	{"SHA384WithRSAPSS", x509.SHA384WithRSAPSS, keyRSA, crypto.SHA384, true, pkcs1(10)},
	{"SHA512WithRSAPSS", x509.SHA512WithRSAPSS, keyRSA, crypto.SHA512, true, pkcs1(10)},
	{"ECDSAWithSHA256", x509.ECDSAWithSHA256, keyEC, crypto.SHA256, false, asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 2}},
	{"ECDSAWithSHA384", x509.ECDSAWithSHA384, keyEC, crypto.SHA384, false, asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 3}},
	{"ECDSAWithSHA512", x509.ECDSAWithSHA512, keyEC, crypto.SHA512, false, asn1.ObjectIdentifier{1, 2, 840, 10045, 4, 3, 4}},
	{"Ed25519", x509.PureEd25519, keyEd25519, 0, false, asn1.ObjectIdentifier{1, 3, 101, 112}},
}

var hashOIDs = map[crypto.Hash]asn1.ObjectIdentifier{
	crypto.SHA1:   {1, 3, 14, 3, 2, 26},
	crypto.SHA256: {2, 16, 840, 1, 101, 3, 4, 2, 1},
	crypto.SHA384: {2, 16, 840, 1, 101, 3, 4, 2, 2},
	crypto.SHA512: {2, 16, 840, 1, 101, 3, 4, 2, 3},
}

func checkSignatureBits(bits int64) error {
	if !slices.Contains([]int64{0, 256, 384, 512}, bits) {
		return invalid("signature_bits must be 256, 384 or 512")
	}
	return nil
}

// algorithmFor returns the algorithm of a signer. Bits and pss apply to RSA keys only.
func algorithmFor(public crypto.PublicKey, bits int64, pss bool) algorithm {
	kind := keyRSA
	switch k := public.(type) {
	case ed25519.PublicKey:
		return algorithms[len(algorithms)-1]
	case *ecdsa.PublicKey:
		kind, bits, pss = keyEC, int64(k.Params().BitSize), false
	}
	return algorithms[slices.IndexFunc(algorithms, func(a algorithm) bool {
		return a.keyType == kind && a.pss == pss && int64(a.hash.Size())*8 >= min(bits, 512)
	})]
}

func algorithmNamed(name string) (algorithm, bool) {
	for _, a := range algorithms {
		if strings.EqualFold(a.name, name) || strings.EqualFold(a.x509.String(), name) {
			return a, true
		}
	}
	return algorithm{}, false
}

// explicit is the tag [n] of a constructed value.
func explicit(n int) der.Tag { return der.Tag(n).ContextSpecific().Constructed() }

// marshal writes the AlgorithmIdentifier.
func (a algorithm) marshal(b *cryptobyte.Builder) {
	hash := func(b *cryptobyte.Builder) {
		b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
			b.AddASN1ObjectIdentifier(hashOIDs[a.hash])
			b.AddASN1NULL()
		})
	}
	b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
		b.AddASN1ObjectIdentifier(a.oid)
		if a.pss {
			b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
				b.AddASN1(explicit(0), hash)
				b.AddASN1(explicit(1), func(b *cryptobyte.Builder) {
					b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
						b.AddASN1ObjectIdentifier(pkcs1(8)) // MGF1
						hash(b)
					})
				})
				b.AddASN1(explicit(2), func(b *cryptobyte.Builder) { b.AddASN1Int64(int64(a.hash.Size())) })
			})
		} else if a.keyType == keyRSA {
			b.AddASN1NULL()
		}
	})
}

// zeros is the salt of a deterministic PSS signature. RFC 8017, section 8.1, allows a fixed salt.
type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// sign returns SEQUENCE { tbs, algorithm, signature }. The same input gives the same bytes: ECDSA
// follows RFC 6979 when it gets no source of randomness.
func (a algorithm) sign(key crypto.Signer, tbs *cryptobyte.Builder) ([]byte, error) {
	message, err := tbs.Bytes()
	if err != nil {
		return nil, corrupt(err)
	}
	var opts crypto.SignerOpts = a.hash
	var salt io.Reader
	if a.pss {
		opts, salt = &rsa.PSSOptions{SaltLength: rsa.PSSSaltLengthEqualsHash, Hash: a.hash}, zeros{}
	}
	signature, err := crypto.SignMessage(key, salt, message, opts)
	if err != nil {
		return nil, fault.Wrap(err, fault.Internal, "the issuer's key cannot sign")
	}
	return a.signed(message, signature)
}

func (a algorithm) signed(message, signature []byte) ([]byte, error) {
	b := cryptobyte.NewBuilder(make([]byte, 0, len(message)+len(signature)+128))
	b.AddASN1(der.SEQUENCE, func(b *cryptobyte.Builder) {
		b.AddBytes(message)
		a.marshal(b)
		b.AddASN1BitString(signature)
	})
	return b.Bytes()
}

// createCertificate is x509.CreateCertificate, which verifies each signature in case the signer is
// faulty hardware. With an ECDSA key in memory, that costs twice as much as signing and protects
// nothing: a faulty randomized signature does not reveal the key.
func createCertificate(t, parent *x509.Certificate, public crypto.PublicKey, key crypto.Signer) ([]byte, error) {
	if _, ok := key.(*ecdsa.PrivateKey); !ok {
		return x509.CreateCertificate(rand.Reader, t, parent, public, key)
	}
	tbs := &interceptor{Signer: key}
	if b, err := x509.CreateCertificate(rand.Reader, t, parent, public, tbs); !errors.Is(err, errIntercepted) {
		return b, err
	}
	signature, err := crypto.SignMessage(key, rand.Reader, tbs.message, tbs.hash)
	if err != nil {
		return nil, err
	}
	a := slices.IndexFunc(algorithms, func(a algorithm) bool { return a.keyType == keyEC && a.hash == tbs.hash })
	return algorithms[a].signed(tbs.message, signature)
}

// interceptor keeps the message that crypto/x509 wants signed.
type interceptor struct {
	crypto.Signer
	message []byte
	hash    crypto.Hash
}

var errIntercepted = errors.New("intercepted")

func (i *interceptor) SignMessage(_ io.Reader, message []byte, opts crypto.SignerOpts) ([]byte, error) {
	i.message, i.hash = message, opts.HashFunc()
	return nil, errIntercepted
}
