package pki

import (
	"cmp"
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha1" //nolint:gosec // RFC 5280 derives key identifiers with SHA-1; they are only hints
	"crypto/sha256"
	"crypto/x509"
	"encoding/asn1"
	"encoding/pem"
	"slices"

	"golang.org/x/crypto/cryptobyte"
	der "golang.org/x/crypto/cryptobyte/asn1"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// The key types.
const (
	keyRSA     = "rsa"
	keyEC      = "ec"
	keyEd25519 = "ed25519"
	keyAny     = "any"
)

var curves = map[int64]elliptic.Curve{224: elliptic.P224(), 256: elliptic.P256(), 384: elliptic.P384(), 521: elliptic.P521()}

// keySpec is the type and size of a key to generate.
type keySpec struct {
	kind string
	bits int64
}

func newKeySpec(kind string, bits int64) (keySpec, error) {
	switch s := (keySpec{cmp.Or(kind, keyRSA), bits}); s.kind {
	case keyRSA:
		if s.bits = cmp.Or(bits, 2048); !slices.Contains([]int64{2048, 3072, 4096, 8192}, s.bits) {
			return s, invalid("key_bits must be 2048, 3072, 4096 or 8192 for an RSA key")
		}
		return s, nil
	case keyEC:
		if s.bits = cmp.Or(bits, 256); curves[s.bits] == nil {
			return s, invalid("key_bits must be 224, 256, 384 or 521 for an EC key")
		}
		return s, nil
	case keyEd25519:
		return keySpec{kind: keyEd25519}, nil
	}
	return keySpec{}, invalid("key_type must be rsa, ec or ed25519")
}

func (s keySpec) generate(ctx context.Context, call *engine.Call) (crypto.Signer, error) {
	switch s.kind {
	case keyRSA:
		return engine.Compute(ctx, call, "RSA key", func() (crypto.Signer, error) { return rsa.GenerateKey(rand.Reader, int(s.bits)) })
	case keyEC:
		return ecdsa.GenerateKey(curves[s.bits], rand.Reader)
	}
	return ed25519.NewKeyFromSeed(call.RandomBytes(ed25519.SeedSize)), nil
}

// describeKey returns the type and size of a key that the engine can certify.
func describeKey(public crypto.PublicKey) (kind string, bits int64, err error) {
	switch k := public.(type) {
	case *rsa.PublicKey:
		if bits := int64(k.N.BitLen()); bits >= 2048 && bits <= 8192 {
			return keyRSA, bits, nil
		}
		return "", 0, invalid("an RSA key must have between 2048 and 8192 bits")
	case *ecdsa.PublicKey:
		return keyEC, int64(k.Params().BitSize), nil
	case ed25519.PublicKey:
		return keyEd25519, 0, nil
	}
	return "", 0, invalid("the key must be of type rsa, ec or ed25519")
}

// keyBits returns the bit string of a SubjectPublicKeyInfo.
func keyBits(spki []byte) []byte {
	var info cryptobyte.String
	var bits asn1.BitString
	if in := cryptobyte.String(spki); in.ReadASN1(&info, der.SEQUENCE) && info.SkipASN1(der.SEQUENCE) {
		info.ReadASN1BitString(&bits)
	}
	return bits.Bytes
}

func publicBits(public crypto.PublicKey) []byte {
	if k, ok := public.(*ecdsa.PublicKey); ok { // the common case, without reflection
		b, _ := k.Bytes()
		return b
	}
	spki, _ := x509.MarshalPKIXPublicKey(public) // an unsupported key has no bits, and matches no other
	return keyBits(spki)
}

// subjectKeyID is method 1 of RFC 5280, section 4.2.1.2.
func subjectKeyID(public crypto.PublicKey) []byte {
	sum := sha1.Sum(publicBits(public)) //nolint:gosec // see the import
	return sum[:]
}

func fingerprint(public crypto.PublicKey) []byte {
	sum := sha256.Sum256(publicBits(public))
	return sum[:]
}

// encodeKey returns a private key in Vault's formats.
func encodeKey(key crypto.Signer, format, keyFormat string) (string, error) {
	var b []byte
	var err error
	kind := "PRIVATE KEY"
	if k, ok := key.(*rsa.PrivateKey); ok && keyFormat != "pkcs8" {
		kind, b = "RSA "+kind, x509.MarshalPKCS1PrivateKey(k)
	} else if k, ok := key.(*ecdsa.PrivateKey); ok && keyFormat != "pkcs8" {
		kind = "EC " + kind
		b, err = x509.MarshalECPrivateKey(k)
	} else {
		b, err = x509.MarshalPKCS8PrivateKey(key)
	}
	if err != nil {
		return "", fault.Wrap(err, fault.Internal, "cannot encode the private key")
	}
	return encode(format, kind, b), nil
}

func parsePrivateKey(block *pem.Block) (crypto.Signer, error) {
	signer, err := pemtext.PrivateKey(block)
	if err != nil {
		return nil, invalid("%v", err)
	}
	_, _, err = describeKey(signer.Public())
	return signer, err
}

func loadKey(call *engine.Call, id string) (crypto.Signer, error) {
	key, ok, err := engine.Parsed(call, keyPrefix+id, func(r *engine.Record) (crypto.Signer, error) {
		stored := new(conclavev1.PKIKeyRecord)
		if err := proto.Unmarshal(r.Value, stored); err != nil {
			return nil, corrupt(err)
		}
		key, err := parsePrivateKey(&pem.Block{Bytes: stored.PrivateKey})
		if err != nil {
			return nil, corrupt(err)
		}
		return key, nil
	})
	if err == nil && !ok {
		err = fault.New(fault.Internal, "the record of a key is missing")
	}
	return key, err
}
