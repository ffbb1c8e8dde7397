// Package xaes is XAES-256-GCM: AES-256-GCM with nonces of 192 bits, so that random nonces need no
// counter.
//
// The first half of the nonce derives a fresh AES key by SP 800-108, the second half is the nonce
// of ordinary AES-256-GCM under that key. One key safely seals 2^80 messages. Only the standard
// library's AES and GCM are used.
//
// Specification: https://c2sp.org/XAES-256-GCM.
package xaes

import (
	"crypto/aes"
	"crypto/cipher"
	"errors"
	"sync"
)

// Sizes in bytes.
const (
	KeySize   = 32
	NonceSize = 24
	Overhead  = 16
)

const half = NonceSize / 2

var errOpen = errors.New("xaes: message authentication failed")

// AEAD is XAES-256-GCM under one key. It is safe for many goroutines.
type AEAD struct {
	block   cipher.Block
	k1      [aes.BlockSize]byte
	scratch sync.Pool // of *derivation: what goes through cipher.Block would else be allocated for every message
}

type derivation struct {
	input [aes.BlockSize]byte
	key   [KeySize]byte
}

var _ cipher.AEAD = (*AEAD)(nil)

// New returns the AEAD of a key, which must have KeySize bytes.
func New(key []byte) (*AEAD, error) {
	if len(key) != KeySize {
		return nil, errors.New("xaes: a key must have 32 bytes")
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	a := &AEAD{block: block, scratch: sync.Pool{New: func() any { return new(derivation) }}}
	block.Encrypt(a.k1[:], a.k1[:])
	double(&a.k1)
	return a, nil
}

// double multiplies by x in GF(2^128), which gives CMAC's subkey K1 (SP 800-38B, 6.1), in constant
// time.
func double(b *[aes.BlockSize]byte) {
	var carry byte
	for i := len(b) - 1; i >= 0; i-- {
		carry, b[i] = b[i]>>7, b[i]<<1|carry
	}
	b[len(b)-1] ^= carry * 0x87
}

// derive returns AES-256-GCM under the key that belongs to the first half of the nonce: two blocks
// of CMAC over (counter, "X", 0, nonce), each of which is exactly one block long.
func (a *AEAD) derive(first []byte) cipher.AEAD {
	d := a.scratch.Get().(*derivation)
	for counter := range byte(2) {
		d.input = [aes.BlockSize]byte{0, counter + 1, 'X', 0}
		copy(d.input[4:], first)
		for i := range d.input {
			d.input[i] ^= a.k1[i]
		}
		a.block.Encrypt(d.key[aes.BlockSize*int(counter):], d.input[:])
	}
	block, err := aes.NewCipher(d.key[:])
	clear(d.key[:])
	a.scratch.Put(d)
	if err != nil {
		panic(err) // a key of 32 bytes is always taken
	}
	gcm, err := cipher.NewGCM(block)
	if err != nil {
		panic("xaes: " + err.Error()) // only GODEBUG=fips140=only refuses it
	}
	return gcm
}

func firstHalf(nonce []byte) []byte {
	if len(nonce) != NonceSize {
		panic("xaes: a nonce has 24 bytes")
	}
	return nonce[:half]
}

// NonceSize is 24.
func (*AEAD) NonceSize() int { return NonceSize }

// Overhead is 16.
func (*AEAD) Overhead() int { return Overhead }

// Seal appends the encrypted and authenticated plaintext to dst, as cipher.AEAD does.
func (a *AEAD) Seal(dst, nonce, plaintext, additionalData []byte) []byte {
	return a.derive(firstHalf(nonce)).Seal(dst, nonce[half:], plaintext, additionalData)
}

// Open appends the verified plaintext to dst, as cipher.AEAD does.
func (a *AEAD) Open(dst, nonce, ciphertext, additionalData []byte) ([]byte, error) {
	out, err := a.derive(firstHalf(nonce)).Open(dst, nonce[half:], ciphertext, additionalData)
	if err != nil {
		return nil, errOpen
	}
	return out, nil
}
