package vaultsnapshot

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/crypto/secret"
)

const (
	rootKeyPath = "core/hsm/barrier-unseal-keys"
	keyringPath = "core/keyring"
)

// Storage is Vault's data, independent of the backend that stored it.
type Storage interface {
	// Paths returns the paths of all entries, sorted.
	Paths() []string
	// Get returns the plaintext of an entry, or nil if there is none.
	Get(path string) ([]byte, error)
}

// Seal decrypts what Vault's seal has encrypted.
type Seal interface {
	Decrypt(ctx context.Context, value Encrypted) ([]byte, error)
}

// Encrypted is a value under Vault's seal. Only a KMS seal has a nonce and an encrypted data key.
type Encrypted struct{ Ciphertext, Nonce, DataKey []byte }

func encryptedIn(m message) Encrypted { return Encrypted{m.field(1), m.field(2), m.field(5).field(5)} }

// barrier decrypts an entry each time that it is read.
type barrier struct {
	archive *Archive
	terms   map[uint32]cipher.AEAD
}

// Unseal verifies that the holder of the seal saved the snapshot, and opens its keyring.
func (a *Archive) Unseal(ctx context.Context, seal Seal) (Storage, error) {
	sums, err := seal.Decrypt(ctx, encryptedIn(a.sealedSums))
	if err != nil {
		return nil, err
	}
	// Vault writes the lines of each copy in random order.
	if !slices.Equal(slices.Sorted(strings.Lines(string(sums))), slices.Sorted(strings.Lines(string(a.sums)))) {
		return nil, errDamaged
	}
	stored, err := seal.Decrypt(ctx, encryptedIn(a.entries[rootKeyPath]))
	if err != nil {
		return nil, err
	}
	defer secret.Wipe(stored)
	var roots [][]byte
	if json.Unmarshal(stored, &roots) != nil || len(roots) != 1 {
		return nil, malformed(rootKeyPath)
	}
	root, err := consumeKey(roots[0])
	if err != nil {
		return nil, malformed(rootKeyPath)
	}
	text, err := decryptEntry(keyringPath, a.entries[keyringPath], func(uint32) cipher.AEAD { return root })
	if err != nil {
		return nil, err
	}
	defer secret.Wipe(text)
	var keyring struct {
		Keys []struct {
			Term  uint32
			Value []byte
		}
	}
	if json.Unmarshal(text, &keyring) != nil {
		return nil, malformed(keyringPath)
	}
	b := &barrier{archive: a, terms: map[uint32]cipher.AEAD{}}
	for _, key := range keyring.Keys {
		if b.terms[key.Term], err = consumeKey(key.Value); err != nil {
			return nil, malformed(keyringPath)
		}
	}
	return b, nil
}

func (b *barrier) Paths() []string { return b.archive.paths() }

func (b *barrier) Get(path string) ([]byte, error) {
	value, ok := b.archive.entries[path]
	if !ok {
		return nil, nil
	}
	return decryptEntry(path, value, func(term uint32) cipher.AEAD { return b.terms[term] })
}

// decryptEntry opens a value that consists of a term, a version, a nonce and the ciphertext.
func decryptEntry(path string, value []byte, keyOf func(term uint32) cipher.AEAD) ([]byte, error) {
	if len(value) < 5 {
		return nil, malformed(path)
	}
	key := keyOf(binary.BigEndian.Uint32(value))
	switch {
	case value[0] != 0 || key == nil:
		return nil, unsupported(fmt.Sprintf("%q uses seal wrapping, or a key that is not in the keyring", path), withoutSnapshot)
	case value[4] != 2:
		return nil, unsupported(fmt.Sprintf("%q has encryption version %d", path, value[4]), "write that item again in Vault, and save a new snapshot")
	}
	plaintext, err := key.Open([]byte{}, nil, value[5:], []byte(path))
	if err != nil {
		return nil, malformed(path)
	}
	return plaintext, nil
}

// consumeKey wipes a key, and returns its AES-GCM for ciphertexts that begin with their nonce.
func consumeKey(key []byte) (cipher.AEAD, error) {
	defer secret.Wipe(key)
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

func malformed(path string) error {
	return unsupported(fmt.Sprintf("%q is missing or has an unknown format", path), "upgrade Vault to 2.0 and save a new snapshot, or "+withoutSnapshot)
}
