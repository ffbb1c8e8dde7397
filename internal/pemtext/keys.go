package pemtext

import (
	"crypto"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"strings"
)

// ErrEncrypted is for a private key that needs a passphrase.
var ErrEncrypted = errors.New("the private key is encrypted; remove its passphrase with 'openssl pkey -in FILE -out NEW'")

// errKey has no cause, because parsers can quote what they read.
var errKey = errors.New("the private key is damaged, or is not an RSA, ECDSA or Ed25519 key in PKCS #1, PKCS #8 or SEC 1 format")

// IsPrivateKey reports whether a block is labeled as a private key of any format.
func IsPrivateKey(block *pem.Block) bool { return strings.HasSuffix(block.Type, "PRIVATE KEY") }

// IsEncrypted reports whether a private key needs a passphrase.
func IsEncrypted(block *pem.Block) bool {
	return block.Type == "ENCRYPTED PRIVATE KEY" || block.Headers["DEK-Info"] != ""
}

// PrivateKey parses a key that can sign. It ignores the format that the label names, so a block
// without a label serves for DER.
func PrivateKey(block *pem.Block) (crypto.Signer, error) {
	if IsEncrypted(block) {
		return nil, ErrEncrypted
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		key, err = x509.ParseECPrivateKey(block.Bytes)
	}
	if err != nil {
		key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
	}
	signer, ok := key.(crypto.Signer)
	if err != nil || !ok {
		return nil, errKey
	}
	return signer, nil
}
