package transit

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/elliptic"
	"slices"
	"strings"

	"github.com/cloudflare/circl/sign"
	"github.com/cloudflare/circl/sign/mldsa/mldsa44"
	"github.com/cloudflare/circl/sign/mldsa/mldsa65"
	"github.com/cloudflare/circl/sign/mldsa/mldsa87"
	"golang.org/x/crypto/chacha20poly1305"
)

// family groups the key types that differ only in their parameters.
type family int

const (
	familyAEAD family = iota
	familyHMAC
	familyEd25519
	familyECDSA
	familyRSA
	familyMLDSA
	familyHPKE
)

// keyType is what a key's type and parameter_set stand for.
type keyType struct {
	name, parameterSet string
	// number is the type in backups. Numbers above 1000 are unknown to Vault.
	number int
	family family
	// size is that of a symmetric key or a seed in bytes, and of an RSA modulus in bits.
	size    int
	newAEAD func(key []byte) (cipher.AEAD, error)
	// shortNonce says that random nonces have 96 bits, which limits the number of encryptions.
	shortNonce bool
	curve      elliptic.Curve
	scheme     sign.Scheme
}

const defaultType = "aes256-gcm96"

var keyTypes = []*keyType{
	{name: "aes128-gcm96", number: 8, family: familyAEAD, size: 16, newAEAD: newGCM, shortNonce: true},
	{name: defaultType, number: 0, family: familyAEAD, size: 32, newAEAD: newGCM, shortNonce: true},
	{name: "chacha20-poly1305", number: 5, family: familyAEAD, size: 32, newAEAD: chacha20poly1305.New, shortNonce: true},
	{name: "xchacha20-poly1305", number: 1001, family: familyAEAD, size: 32, newAEAD: chacha20poly1305.NewX},
	{name: "ed25519", number: 2, family: familyEd25519, size: 32},
	{name: "ecdsa-p256", number: 1, family: familyECDSA, curve: elliptic.P256()},
	{name: "ecdsa-p384", number: 6, family: familyECDSA, curve: elliptic.P384()},
	{name: "ecdsa-p521", number: 7, family: familyECDSA, curve: elliptic.P521()},
	{name: "rsa-2048", number: 3, family: familyRSA, size: 2048},
	{name: "rsa-3072", number: 9, family: familyRSA, size: 3072},
	{name: "rsa-4096", number: 4, family: familyRSA, size: 4096},
	{name: "hmac", number: 11, family: familyHMAC},
	{name: "ml-dsa", parameterSet: "44", number: 1002, family: familyMLDSA, size: 32, scheme: mldsa44.Scheme()},
	{name: "ml-dsa", parameterSet: "65", number: 1003, family: familyMLDSA, size: 32, scheme: mldsa65.Scheme()},
	{name: "ml-dsa", parameterSet: "87", number: 1004, family: familyMLDSA, size: 32, scheme: mldsa87.Scheme()},
	{name: "mldsa-44", number: 1005, family: familyMLDSA, size: 32, scheme: mldsa44.Scheme()},
	{name: "mldsa-65", number: 1006, family: familyMLDSA, size: 32, scheme: mldsa65.Scheme()},
	{name: "mldsa-87", number: 1007, family: familyMLDSA, size: 32, scheme: mldsa87.Scheme()},
	{name: "mlkem768-x25519", number: 1008, family: familyHPKE, size: 32},
}

func newGCM(key []byte) (cipher.AEAD, error) {
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}

// stored is the type in a key's record.
func (t *keyType) stored() string { return t.name + t.parameterSet }

func findType(matches func(*keyType) bool) *keyType {
	if i := slices.IndexFunc(keyTypes, matches); i >= 0 {
		return keyTypes[i]
	}
	return nil
}

// typeNamed returns the type that a request names.
func typeNamed(name, parameterSet string) (*keyType, error) {
	if name == "" {
		name = defaultType
	}
	if t := findType(func(t *keyType) bool { return t.name == name && t.parameterSet == parameterSet }); t != nil {
		return t, nil
	}
	var names []string
	for _, t := range keyTypes {
		names = append(names, t.name)
	}
	if slices.Contains(names, name) {
		return nil, invalid("the type ml-dsa requires a parameter_set of 44, 65 or 87, and other types have none")
	}
	return nil, invalid("unsupported key type; valid types: %s", strings.Join(slices.Compact(names), ", "))
}

func (t *keyType) encrypts() bool {
	return t.family == familyAEAD || t.family == familyRSA || t.family == familyHPKE
}

func (t *keyType) signs() bool { return t.asymmetric() && t.family != familyHPKE }

func (t *keyType) derives() bool { return t.family == familyAEAD || t.family == familyEd25519 }

func (t *keyType) asymmetric() bool { return t.family != familyAEAD && t.family != familyHMAC }
