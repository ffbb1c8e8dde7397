package engine

import (
	"crypto"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"strconv"
)

// KeyInfo describes the key of a credential for the cryptographic inventory.
type KeyInfo struct {
	// Algorithm is written like a type of transit key, such as "rsa-2048" or "aes256-gcm96". It is
	// empty if the credential is not a key.
	Algorithm string
	// Signature is the algorithm that has signed a certificate, such as "SHA256-RSA".
	Signature string
	// PublicOnly says that the cluster does not have the private key. Imported says that the key
	// was created elsewhere, and Exportable that a request can return it in plaintext.
	PublicOnly, Imported, Exportable bool
}

// AlgorithmOf returns KeyInfo.Algorithm for a public key.
func AlgorithmOf(key crypto.PublicKey) string {
	switch k := key.(type) {
	case *rsa.PublicKey:
		return "rsa-" + strconv.Itoa(k.N.BitLen())
	case *ecdsa.PublicKey:
		return "ecdsa-p" + strconv.Itoa(k.Params().BitSize)
	case ed25519.PublicKey:
		return "ed25519"
	}
	return "unknown"
}
