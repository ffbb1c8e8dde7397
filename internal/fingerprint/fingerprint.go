// Package fingerprint defines when a value that a scanner found equals a stored one. Reporters and
// the server must agree on it, so it cannot change without a new label.
//
// A digest is not keyed, so a password can be guessed from it. It is sent to the cluster and never
// stored or logged, unless the value is random.
package fingerprint

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"

	"golang.org/x/crypto/ssh"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const label = "conclave finding v1\x00"

// Size is the length of a digest in bytes.
const Size = sha256.Size

// maxKey is the size of the largest private key that is parsed, which takes cubic time.
const maxKey = 10 << 10

// Digest returns the SHA-256 of the label and the value. Surrounding whitespace does not count, and
// neither does the format of a private key.
func Digest(value []byte) [Size]byte {
	var buffer [128]byte
	input := append(append(buffer[:0], label...), Normalized(value)...)
	defer clear(input)
	return sha256.Sum256(input)
}

// Normalized returns the bytes of a value that its Digest depends on.
func Normalized(value []byte) []byte {
	value, _ = normalize(value)
	return value
}

// PublicKeyOf returns PublicKey for the public half of a private key, and nil for other values.
func PublicKeyOf(value []byte) []byte {
	if der, isKey := normalize(value); isKey && len(der) <= maxKey {
		key, err := x509.ParsePKCS8PrivateKey(der)
		if signer, ok := key.(crypto.Signer); ok && err == nil {
			return PublicKey(signer.Public())
		}
	}
	return nil
}

// PublicKey returns the SHA-256 of a key's SubjectPublicKeyInfo, or nil if it has none.
func PublicKey(key crypto.PublicKey) []byte {
	der, err := x509.MarshalPKIXPublicKey(key)
	if err != nil {
		return nil
	}
	sum := sha256.Sum256(der)
	return sum[:]
}

func normalize(value []byte) (_ []byte, isKey bool) {
	value = bytes.TrimSpace(value)
	if bytes.HasPrefix(value, []byte(pemStart)) {
		if m := privateKey.FindSubmatch(value); m != nil && len(m[0]) == len(value) {
			return keyBytes(string(m[1]), m[2]), true
		}
	}
	return value, false
}

const pemStart = "-----BEGIN "

var (
	privateKey = lazyregexp.New(`(?s)-----BEGIN ([A-Z0-9 ]*PRIVATE KEY)-----(.*?)-----END [A-Z0-9 ]*PRIVATE KEY-----`)
	// lineBreaks also matches the escapes of a key that was copied out of a string literal.
	lineBreaks = lazyregexp.New(`\s+|\\[rn]`)
)

// keyBytes returns the PKCS #8 encoding of a key, or its body if it is encrypted or unknown.
func keyBytes(kind string, body []byte) []byte {
	body = lineBreaks.ReplaceAll(body, nil)
	der, err := base64.StdEncoding.AppendDecode(nil, body)
	if err != nil || len(der) > maxKey {
		return body
	}
	key, err := ssh.ParseRawPrivateKey(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	if err != nil {
		return der
	}
	if pointer, ok := key.(*ed25519.PrivateKey); ok {
		key = *pointer
	}
	if pkcs8, err := x509.MarshalPKCS8PrivateKey(key); err == nil {
		return pkcs8
	}
	return der
}

// IsUnguessable reports whether a value is too long and varied to equal another one by chance.
func IsUnguessable(value []byte) bool {
	var seen [256]bool
	distinct := 0
	for _, b := range value {
		if !seen[b] {
			seen[b], distinct = true, distinct+1
		}
	}
	return len(value) >= 20 && distinct >= 10
}
