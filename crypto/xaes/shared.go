package xaes

import (
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"slices"
	"sync/atomic"
)

// perKey is how many messages Shared seals under one derived key. Their GCM nonces are random, so
// two of them are equal with a probability below 2^36/2^97. Over 2^47 messages that adds up to the
// 2^-32 which SP 800-38D, section 8, allows.
const perKey = 1 << 18

// Shared is XAES-256-GCM that draws the nonces itself, and lets many messages share their first
// half. They share the derived key then, whose schedule costs more than a message of some
// kilobytes. What it seals is ordinary XAES-256-GCM, and it opens messages with any nonce.
//
// It is safe for many goroutines. Derived keys stay in memory as long as the key that they come
// from.
type Shared struct {
	aead    *AEAD
	sealing atomic.Pointer[sealing]
	sets    [32]set
}

// derived is the cipher for the first half of a nonce.
type derived struct {
	first [half]byte
	gcm   cipher.AEAD
}

type sealing struct {
	derived
	used atomic.Int64
}

// set keeps some of the ciphers for opening.
type set struct {
	kept [4]atomic.Pointer[derived]
	// missed is the start of the last nonce that was not found. A cipher is kept only when it is
	// missed twice in a row, so that messages which share nothing take no memory.
	missed atomic.Uint64
}

// NewShared takes a key of KeySize bytes.
func NewShared(key []byte) (*Shared, error) {
	aead, err := New(key)
	if err != nil {
		return nil, err
	}
	return &Shared{aead: aead}, nil
}

// Seal appends a nonce and the encrypted and authenticated plaintext to dst.
func (s *Shared) Seal(dst, plaintext, additionalData []byte) []byte {
	key := s.sealing.Load()
	if key == nil || key.used.Add(1) >= perKey {
		key = new(sealing)
		_, _ = rand.Read(key.first[:])
		key.gcm = s.aead.derive(key.first[:])
		s.sealing.Store(key)
	}
	dst = append(slices.Grow(dst, NonceSize+len(plaintext)+Overhead), key.first[:]...)
	second := dst[len(dst):][:half]
	_, _ = rand.Read(second)
	return key.gcm.Seal(dst[:len(dst)+half], second, plaintext, additionalData)
}

// Open appends the verified plaintext of a nonce and its ciphertext to dst.
func (s *Shared) Open(dst, sealed, additionalData []byte) ([]byte, error) {
	if len(sealed) < NonceSize {
		return nil, errOpen
	}
	first, second := [half]byte(sealed), sealed[half:NonceSize]
	set := &s.sets[int(first[0])%len(s.sets)]
	gcm := set.find(first)
	found := gcm != nil
	if !found {
		gcm = s.aead.derive(sealed[:half])
	}
	out, err := gcm.Open(dst, second, sealed[NonceSize:], additionalData)
	if err != nil {
		return nil, errOpen
	}
	if start := binary.LittleEndian.Uint64(sealed); !found && set.missed.Swap(start) == start {
		set.keep(&derived{first, gcm}, int(second[0]))
	}
	return out, nil
}

func (s *set) find(first [half]byte) cipher.AEAD {
	for i := range s.kept {
		if d := s.kept[i].Load(); d != nil && d.first == first {
			return d.gcm
		}
	}
	return nil
}

// keep takes a free place, or else the one that a random number names.
func (s *set) keep(d *derived, random int) {
	for i := range s.kept {
		if s.kept[i].CompareAndSwap(nil, d) {
			return
		}
	}
	s.kept[random%len(s.kept)].Store(d)
}
