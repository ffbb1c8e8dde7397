package transit

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"strings"

	kwp "github.com/tink-crypto/tink-go/v2/kwp/subtle"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

var wrappingType = findType(func(t *keyType) bool { return t.name == "rsa-4096" })

func readWrappingKey(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.TransitWrappingKey, error) {
	r, ok, err := engine.Load(call.Tx, wrappingKeyPath, new(peerv1.TransitVersionRecord))
	if err == nil && !ok {
		if r, err = wrappingType.generate(ctx, call, 0); err == nil {
			err = engine.Store(call.Tx, wrappingKeyPath, r)
		}
	}
	return &conclavev1.TransitWrappingKey{PublicKey: wrappingType.showPublic(r.GetPublicKey())}, err
}

func oaepHash(name string) (crypto.Hash, error) {
	all := map[string]crypto.Hash{"SHA1": crypto.SHA1, "SHA224": crypto.SHA224, "SHA256": crypto.SHA256, "SHA384": crypto.SHA384, "SHA512": crypto.SHA512}
	if h, ok := all[strings.ToUpper(cmp.Or(name, "SHA256"))]; ok {
		return h, nil
	}
	return 0, invalid("the hash function must be SHA1, SHA224, SHA256, SHA384 or SHA512")
}

// errUnwrap is the only error of an import's ciphertext, so that it tells nothing about the
// plaintext.
var errUnwrap = invalid("cannot import the ciphertext: it must be a key of the given type (private keys in PKCS #8 DER), wrapped with AES-KWP, " +
	"after the AES key encrypted to this mount's wrapping_key with RSA-OAEP and hash_function")

// importRequest is what the requests to import a key and a version share.
type importRequest interface {
	GetCiphertext() []byte
	GetHashFunction() string
	GetPublicKey() string
}

// imported returns the version that a request brings.
func (t *keyType) imported(call *engine.Call, in importRequest) (*peerv1.TransitVersionRecord, error) {
	if (len(in.GetCiphertext()) == 0) == (in.GetPublicKey() == "") {
		return nil, invalid("specify either ciphertext or public_key")
	}
	if in.GetPublicKey() != "" {
		r, err := t.newVersion(call, nil, t.publicFrom(in.GetPublicKey()))
		if err != nil {
			return nil, invalid("public_key must be one public key of the type %s, in PEM format or as reading a key returns it", t.name)
		}
		return r, nil
	}
	key, err := unwrap(call, in)
	if err != nil {
		return nil, err
	}
	r, err := t.newVersion(call, t.privateFrom(key), nil)
	if err != nil {
		return nil, errUnwrap
	}
	return r, nil
}

// unwrap reverses CKM_RSA_AES_KEY_WRAP of PKCS #11.
func unwrap(call *engine.Call, in importRequest) ([]byte, error) {
	hash, err := oaepHash(in.GetHashFunction())
	if err != nil {
		return nil, err
	}
	m, ok, err := engine.Parsed(call, wrappingKeyPath, wrappingType.parseRecord)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, precondition("this mount has no wrapping key yet; read wrapping_key, and encrypt to that key")
	}
	private, _ := m.private.(*rsa.PrivateKey)
	if private == nil || len(in.GetCiphertext()) <= private.Size() {
		return nil, errUnwrap
	}
	ephemeral, err := rsa.DecryptOAEP(hash.New(), nil, private, in.GetCiphertext()[:private.Size()], nil)
	if err != nil {
		return nil, errUnwrap
	}
	defer clear(ephemeral)
	wrapper, err := kwp.NewKWP(ephemeral)
	if err != nil {
		return nil, errUnwrap
	}
	key, err := wrapper.Unwrap(in.GetCiphertext()[private.Size():])
	if err != nil {
		return nil, errUnwrap
	}
	return key, nil
}

// algorithmID is that of an ML-DSA type (RFC 9881).
func (t *keyType) algorithmID() asn1.ObjectIdentifier {
	last := map[string]int{"ML-DSA-44": 17, "ML-DSA-65": 18, "ML-DSA-87": 19}[t.scheme.Name()]
	return asn1.ObjectIdentifier{2, 16, 840, 1, 101, 3, 4, 3, last}
}

// seedKey is an ML-DSA key in PKCS #8. Its key is the seed with the tag [0], or a sequence of the
// seed and the expanded key.
type seedKey struct {
	Version   int
	Algorithm pkix.AlgorithmIdentifier
	Key       []byte
}

// privateFrom converts an imported key to the stored form. newVersion rejects what does not fit.
func (t *keyType) privateFrom(key []byte) []byte {
	switch {
	case t.family == familyEd25519:
		parsed, _ := x509.ParsePKCS8PrivateKey(key)
		private, _ := parsed.(ed25519.PrivateKey)
		return private
	case t.family != familyMLDSA || len(key) == t.size:
		return key
	}
	var outer seedKey
	if _, err := asn1.Unmarshal(key, &outer); err != nil || !outer.Algorithm.Algorithm.Equal(t.algorithmID()) {
		return nil
	}
	var both struct{ Seed, Expanded []byte }
	if _, err := asn1.Unmarshal(outer.Key, &both); err != nil {
		_, _ = asn1.UnmarshalWithParams(outer.Key, &both.Seed, "tag:0")
	}
	return both.Seed
}

// publicFrom converts an imported public key to the stored form, or returns nil.
func (t *keyType) publicFrom(text string) []byte {
	blocks, err := pemtext.Blocks([]byte(text))
	switch {
	case err != nil:
		return nil
	case len(blocks) == 0:
		raw, err := base64.StdEncoding.DecodeString(strings.TrimSpace(text))
		if err != nil {
			return nil
		}
		return raw
	case len(blocks) != 1:
		return nil
	case t.family == familyMLDSA:
		var info struct {
			Algorithm pkix.AlgorithmIdentifier
			Key       asn1.BitString
		}
		if _, err := asn1.Unmarshal(blocks[0].Bytes, &info); err != nil || !info.Algorithm.Algorithm.Equal(t.algorithmID()) {
			return nil
		}
		return info.Key.Bytes
	}
	public, err := x509.ParsePKIXPublicKey(blocks[0].Bytes)
	if blocks[0].Type == "RSA PUBLIC KEY" {
		public, err = x509.ParsePKCS1PublicKey(blocks[0].Bytes)
	}
	if err != nil {
		return nil
	}
	stored, _ := marshalPublic(public)
	return stored
}

var errDerivedPublic = invalid("a derived key needs its private key")

func importKey(_ context.Context, call *engine.Call, in *conclavev1.TransitImportRequest) (*conclavev1.Nothing, error) {
	kind, err := typeNamed(in.Type, in.ParameterSet)
	if err != nil {
		return nil, err
	}
	if k, err := findKey(call, call.Path); k != nil || err != nil {
		return nil, cmp.Or(err, error(fault.New(fault.AlreadyExists, "the key already exists; use import_version to add a version to an imported key")))
	}
	k, err := newKey(call, call.Path, kind)
	if err != nil {
		return nil, err
	}
	first, err := kind.imported(call, in)
	if err != nil {
		return nil, err
	}
	k.Imported, k.AllowRotation, k.Derived = true, in.AllowRotation, in.Derived
	k.Exportable, k.AllowPlaintextBackup, k.AutoRotatePeriod = in.Exportable, in.AllowPlaintextBackup, in.AutoRotatePeriod
	if k.label(labeled{in.Owner, in.Environment, in.Sensitivity}); kind.family == familyHMAC {
		k.KeySize = uint32(len(first.Key))
	}
	if err := k.check(call, nil); err != nil {
		return nil, err
	}
	if k.Derived && len(first.Key) == 0 {
		return nil, errDerivedPublic
	}
	return new(conclavev1.Nothing), k.create(call, map[uint32]*peerv1.TransitVersionRecord{1: first})
}

func importVersion(_ context.Context, call *engine.Call, in *conclavev1.TransitImportVersionRequest) (*conclavev1.Nothing, error) {
	k, err := editKey(call, call.Path)
	if err != nil {
		return nil, err
	}
	if !k.Imported {
		return nil, precondition("a version can be imported only into a key that was imported, and never rotated in Conclave")
	}
	r, err := k.kind.imported(call, in)
	switch {
	case err != nil:
		return nil, err
	case k.Derived && len(r.Key) == 0:
		return nil, errDerivedPublic
	case in.Version == 0:
		return new(conclavev1.Nothing), k.addVersion(call, r, true)
	}
	stored, err := k.record(call.Tx, in.Version)
	switch {
	case err != nil:
		return nil, err
	case len(stored.Key) > 0 || len(r.Key) == 0:
		return nil, invalid("version selects a version that has only a public key, for the import of its private key; omit it to add a version")
	case !bytes.Equal(stored.PublicKey, r.PublicKey):
		return nil, invalid("the private key does not belong to the public key of version %d", in.Version)
	}
	stored.Key = r.Key
	engine.AwaitBackup(call.Tx, k.fullID(), false)
	return new(conclavev1.Nothing), engine.Store(call.Tx, k.path(versionPrefix, in.Version), stored)
}
