package transit

import (
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"encoding/base64"
	"strconv"
	"strings"

	kwp "github.com/tink-crypto/tink-go/v2/kwp/subtle"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// maxExported is how many versions one export or backup has. A restore stores them in one
// transaction.
const maxExported = 3000

var errNotExportable = precondition("private key material is not exportable; write exportable=true to the key's config, which cannot be undone")

// exporter returns a version in the form of an export.
type exporter func(r *peerv1.TransitVersionRecord) (string, error)

// export applies an exporter to the version in the path, or to all that decrypt.
func (k *key) export(call *engine.Call, secret bool, show exporter) (*conclavev1.TransitExport, error) {
	numbers, err := k.exported(call)
	if err != nil {
		return nil, err
	}
	out := &conclavev1.TransitExport{Name: k.Name, Type: k.kind.name, Keys: map[string]string{}}
	for _, number := range numbers {
		r, err := k.record(call.Tx, number)
		if err != nil {
			return nil, err
		}
		text, err := show(r)
		if err != nil {
			return nil, err
		}
		if k.kind.family == familyECDSA { // Vault ends only these without a newline
			text = strings.TrimSuffix(text, "\n")
		}
		out.Keys[strconv.Itoa(int(number))] = text
	}
	if secret {
		k.countExport(call, numbers)
	}
	return out, nil
}

func (k *key) countExport(call *engine.Call, numbers []uint32) {
	id := k.fullID()
	for _, number := range numbers {
		call.Count(id, number, opExport, 1)
	}
	call.Audit("versions", strconv.Itoa(len(numbers)))
}

func (k *key) exported(call *engine.Call) ([]uint32, error) {
	switch version := optionalParam(call, "version"); version {
	case "":
		return k.allFrom(call.Tx, k.MinDecryption)
	case "latest":
		return []uint32{k.Latest}, nil
	default:
		number, err := strconv.ParseUint(strings.TrimPrefix(version, "v"), 10, 31)
		if err != nil {
			return nil, invalid("the version must be a number or latest")
		}
		return []uint32{uint32(number)}, k.checkForReading(uint32(number))
	}
}

func (k *key) allFrom(tx engine.Tx, from uint32) (numbers []uint32, err error) {
	for number := range k.numbers(tx, versionPrefix, from) {
		if numbers = append(numbers, number); len(numbers) > maxExported {
			return nil, precondition("the key has more than %d versions; trim it, or export single versions", maxExported)
		}
	}
	return numbers, nil
}

func exportKey(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.TransitExport, error) {
	k, err := usableKey(call, call.Param("name"))
	if err != nil {
		return nil, err
	}
	show, secret, supported := k.kind.showPrivate, true, false
	switch call.Param("type") {
	case "encryption-key":
		supported = k.kind.encrypts()
	case "signing-key":
		supported = k.kind.signs()
	case "hmac-key":
		show, supported = k.kind.showHMACKey, true
	case "public-key":
		secret, supported = false, k.kind.asymmetric()
		show = func(r *peerv1.TransitVersionRecord) (string, error) { return k.kind.showPublic(r.PublicKey), nil }
	case "certificate-chain":
		secret, supported = false, k.kind.signs()
		show = func(r *peerv1.TransitVersionRecord) (string, error) {
			return encodePEM("CERTIFICATE", r.Certificates...), nil
		}
	default:
		return nil, invalid("the export type must be encryption-key, signing-key, hmac-key, public-key or certificate-chain")
	}
	switch {
	case !supported:
		return nil, invalid("keys of the type %s have no %s", k.kind.name, call.Param("type"))
	case secret && !k.Exportable:
		return nil, errNotExportable
	}
	return k.export(call, secret, show)
}

func (t *keyType) showHMACKey(r *peerv1.TransitVersionRecord) (string, error) {
	if t.family == familyHMAC {
		return base64.StdEncoding.EncodeToString(r.Key), nil
	}
	return base64.StdEncoding.EncodeToString(r.HmacKey), nil
}

// showPrivate returns "" for a version that has only a public key, as Vault does.
func (t *keyType) showPrivate(r *peerv1.TransitVersionRecord) (string, error) {
	if len(r.Key) == 0 || t.family != familyECDSA && t.family != familyRSA {
		return base64.StdEncoding.EncodeToString(r.Key), nil
	}
	private, _, err := t.parsePrivate(r.Key)
	if err != nil {
		return "", corrupt(err)
	}
	if k, ok := private.(*rsa.PrivateKey); ok {
		return encodePEM("RSA PRIVATE KEY", x509.MarshalPKCS1PrivateKey(k)), nil
	}
	der, err := x509.MarshalECPrivateKey(private.(*ecdsa.PrivateKey))
	return encodePEM("EC PRIVATE KEY", der), err
}

// portable is the inverse of privateFrom.
func (t *keyType) portable(key []byte) ([]byte, error) {
	switch {
	case len(key) == 0:
		return nil, errPublic
	case t.family == familyEd25519 && len(key) == ed25519.PrivateKeySize:
		return x509.MarshalPKCS8PrivateKey(ed25519.PrivateKey(key))
	case t.family == familyMLDSA:
		seed, err := asn1.MarshalWithParams(key, "tag:0")
		if err != nil {
			return nil, err
		}
		return asn1.Marshal(seedKey{Algorithm: pkix.AlgorithmIdentifier{Algorithm: t.algorithmID()}, Key: seed})
	}
	return key, nil
}

func exportWrapped(_ context.Context, call *engine.Call, in *conclavev1.TransitExportQuery) (*conclavev1.TransitExport, error) {
	hash, err := oaepHash(in.Hash)
	if err != nil {
		return nil, err
	}
	k, err := usableKey(call, call.Param("source"))
	if err != nil {
		return nil, err
	}
	if !k.Exportable {
		return nil, errNotExportable
	}
	public, err := destinationKey(call)
	if err != nil {
		return nil, err
	}
	return k.export(call, true, func(r *peerv1.TransitVersionRecord) (string, error) {
		key, err := k.kind.portable(r.Key)
		if err != nil {
			return "", err
		}
		ephemeral := call.RandomBytes(32)
		defer clear(ephemeral)
		head, err := rsa.EncryptOAEP(hash.New(), call.Rand(), public, ephemeral, nil)
		if err != nil {
			return "", corrupt(err)
		}
		wrapper, _ := kwp.NewKWP(ephemeral) // the size is valid
		wrapped, err := wrapper.Wrap(key)
		if err != nil {
			return "", corrupt(err)
		}
		return base64.StdEncoding.EncodeToString(append(head, wrapped...)), nil
	})
}

func destinationKey(call *engine.Call) (*rsa.PublicKey, error) {
	k, err := usableKey(call, call.Param("destination"))
	if err == errNoKey {
		return nil, invalid("the destination key does not exist; import the public wrapping key of the destination first")
	}
	if err != nil {
		return nil, err
	}
	m, err := k.material(call, k.Latest)
	if err != nil {
		return nil, err
	}
	public, ok := m.public.(*rsa.PublicKey)
	if !ok {
		return nil, invalid("the destination must be an RSA key")
	}
	return public, nil
}
