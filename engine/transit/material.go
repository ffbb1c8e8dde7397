package transit

import (
	"bytes"
	"context"
	"crypto"
	"crypto/cipher"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/hpke"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// The sizes of HMAC keys, in bytes. Every version of another type has one of the smallest size.
const minHMACKey, maxHMACKey = 32, 512

// material is a parsed version of a key. Requests share it, so it never changes.
type material struct {
	kind         *keyType
	key, hmacKey []byte
	aead         cipher.AEAD
	// private is nil if only the public key was imported. Both are nil for symmetric types.
	private, public any
}

// errMaterial does not say more, because an import must not tell why it failed.
var errMaterial = errors.New("the key material does not fit the type")

// parse checks a version and prepares it for use.
func (t *keyType) parse(r *peerv1.TransitVersionRecord) (m *material, err error) {
	m = &material{kind: t, key: r.Key, hmacKey: r.HmacKey}
	switch {
	case t.family == familyHMAC && len(r.Key) >= minHMACKey && len(r.Key) <= maxHMACKey:
		m.hmacKey = r.Key
	case t.family == familyAEAD && len(r.Key) == t.size:
		m.aead, err = t.newAEAD(r.Key)
	case !t.asymmetric():
		err = errMaterial
	case len(r.Key) == 0:
		m.public, err = t.parsePublic(r.PublicKey)
	default:
		m.private, m.public, err = t.parsePrivate(r.Key)
	}
	return m, err
}

func (t *keyType) parsePrivate(key []byte) (private, public any, err error) {
	switch {
	case t.family == familyECDSA, t.family == familyRSA:
		private, _ = x509.ParsePKCS8PrivateKey(key)
		if signer, ok := private.(crypto.Signer); ok && t.fits(signer.Public()) {
			return private, signer.Public(), nil
		}
	case t.family == familyEd25519 && len(key) == ed25519.PrivateKeySize:
		// A signature with a foreign public half would reveal the private key.
		if k := ed25519.NewKeyFromSeed(key[:ed25519.SeedSize]); k.Equal(ed25519.PrivateKey(key)) {
			return k, k.Public(), nil
		}
	case t.family == familyMLDSA && len(key) == t.size:
		public, private = t.scheme.DeriveKey(key)
		return private, public, nil
	case t.family == familyHPKE:
		if k, err := hpke.MLKEM768X25519().NewPrivateKey(key); err == nil {
			return k, k.PublicKey(), nil
		}
	}
	return nil, nil, errMaterial
}

func (t *keyType) parsePublic(key []byte) (any, error) {
	switch {
	case t.family == familyECDSA, t.family == familyRSA:
		if public, err := x509.ParsePKIXPublicKey(key); err == nil && t.fits(public) {
			return public, nil
		}
	case t.family == familyEd25519 && len(key) == ed25519.PublicKeySize:
		return ed25519.PublicKey(key), nil
	case t.family == familyMLDSA && len(key) == t.scheme.PublicKeySize():
		return t.scheme.UnmarshalBinaryPublicKey(key)
	case t.family == familyHPKE:
		return hpke.MLKEM768X25519().NewPublicKey(key)
	}
	return nil, errMaterial
}

// fits reports whether an ECDSA or RSA key has the curve or size of the type.
func (t *keyType) fits(public any) bool {
	switch k := public.(type) {
	case *ecdsa.PublicKey:
		return k.Curve == t.curve
	case *rsa.PublicKey:
		return t.family == familyRSA && k.N.BitLen() == t.size && k.N.Bit(0) == 1 && k.E >= 3 && k.E%2 == 1 && k.E < 1<<31
	}
	return false
}

// marshalPublic returns a public key as versions store it.
func marshalPublic(public any) ([]byte, error) {
	switch k := public.(type) {
	case nil:
		return nil, nil
	case ed25519.PublicKey:
		return k, nil
	case hpke.PublicKey:
		return k.Bytes(), nil
	case interface{ MarshalBinary() ([]byte, error) }:
		return k.MarshalBinary()
	}
	return x509.MarshalPKIXPublicKey(public)
}

// newVersion checks a private or a public key, and returns it as a version.
func (t *keyType) newVersion(call *engine.Call, key, public []byte) (*peerv1.TransitVersionRecord, error) {
	r := &peerv1.TransitVersionRecord{Key: key, PublicKey: public, Created: call.Now.UnixNano()}
	m, err := t.parse(r)
	if err != nil {
		return nil, err
	}
	if t.family != familyHMAC {
		r.HmacKey = call.RandomBytes(minHMACKey)
	}
	r.PublicKey, err = marshalPublic(m.public)
	return r, err
}

// generate returns a new random version. Size is that of an HMAC key.
func (t *keyType) generate(ctx context.Context, call *engine.Call, size uint32) (r *peerv1.TransitVersionRecord, err error) {
	var key []byte
	switch t.family {
	case familyHMAC:
		key = call.RandomBytes(int(min(size, maxHMACKey)))
	case familyEd25519:
		key = ed25519.NewKeyFromSeed(call.RandomBytes(t.size))
	case familyECDSA, familyRSA:
		if key, err = engine.Compute(ctx, call, "generate "+t.name, t.generatePKCS8); err != nil {
			return nil, err
		}
	default:
		key = call.RandomBytes(t.size)
	}
	if r, err = t.newVersion(call, key, nil); err != nil {
		return nil, corrupt(err)
	}
	return r, nil
}

func (t *keyType) generatePKCS8() (der []byte, err error) {
	var private any
	if t.family == familyRSA {
		private, err = rsa.GenerateKey(rand.Reader, t.size)
	} else {
		private, err = ecdsa.GenerateKey(t.curve, rand.Reader)
	}
	if err != nil {
		return nil, err
	}
	return x509.MarshalPKCS8PrivateKey(private)
}

// showPublic returns a stored public key as the API shows it.
func (t *keyType) showPublic(key []byte) string {
	if t.family == familyECDSA || t.family == familyRSA {
		return encodePEM("PUBLIC KEY", key)
	}
	return base64.StdEncoding.EncodeToString(key)
}

func encodePEM(kind string, blocks ...[]byte) string {
	var b bytes.Buffer
	for _, der := range blocks {
		b.Write(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	}
	return b.String()
}
