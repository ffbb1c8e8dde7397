package vaultsnapshot

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"slices"

	"github.com/conclave-secrets/conclave/crypto/secret"
)

const keySize = 32

var errWrongKeys = errors.New("the unseal keys do not decrypt the snapshot; use the keys that this Vault had when the snapshot was saved")

// UnsealKeys is the Seal of a Vault that is unsealed by hand. A key is a Shamir share with its x
// coordinate last, or the whole seal key if there is only one.
type UnsealKeys struct{ shares [][]byte }

// Add takes a key in Base64 or hex, also after the label that `vault operator init` prints.
func (k *UnsealKeys) Add(line []byte) error {
	text := bytes.Trim(line[bytes.LastIndexByte(line, ':')+1:], " \t\u00a0\"',")
	share, err := hex.AppendDecode(nil, text)
	if err != nil {
		share, err = base64.RawStdEncoding.AppendDecode(nil, bytes.TrimRight(text, "="))
	}
	if err != nil || len(share) != keySize && len(share) != keySize+1 {
		return errors.New("it is not an unseal key of Vault, which has 44 characters in Base64 or 66 in hex, on its own line")
	}
	if slices.ContainsFunc(k.shares, func(other []byte) bool { return bytes.Equal(other, share) }) {
		return errors.New("it was already entered; enter a different key")
	}
	k.shares = append(k.shares, share)
	return nil
}

// Len returns the number of keys.
func (k *UnsealKeys) Len() int { return len(k.shares) }

// Wipe erases the keys.
func (k *UnsealKeys) Wipe() {
	for _, share := range k.shares {
		secret.Wipe(share)
	}
	k.shares = nil
}

// Decrypt implements Seal. Wrong shares combine to a wrong key, which only GCM detects.
func (k *UnsealKeys) Decrypt(_ context.Context, value Encrypted) ([]byte, error) {
	key, err := consumeKey(k.combine())
	if err != nil {
		return nil, err
	}
	plaintext, err := key.Open(nil, nil, value.Ciphertext, nil)
	if err != nil {
		return nil, errWrongKeys
	}
	return plaintext, nil
}

// combine evaluates the Lagrange polynomial at zero.
func (k *UnsealKeys) combine() []byte {
	key := make([]byte, keySize)
	for i, share := range k.shares {
		weight := byte(1)
		for j, other := range k.shares {
			if x := other[len(other)-1]; i != j {
				weight = multiply(weight, multiply(x, invert(x^share[len(share)-1])))
			}
		}
		for n := range key {
			key[n] ^= multiply(weight, share[n])
		}
	}
	return key
}

// multiply works in the field of AES, in constant time.
func multiply(a, b byte) (product byte) {
	for range 8 {
		product ^= a & -(b & 1)
		a, b = a<<1^0x1b&-(a>>7), b>>1
	}
	return product
}

// invert returns a to the power of 254.
func invert(a byte) byte {
	inverse := byte(1)
	for range 7 {
		a = multiply(a, a)
		inverse = multiply(inverse, a)
	}
	return inverse
}
