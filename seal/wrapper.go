package seal

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/hex"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Wrapper encrypts seeds with a key outside the cluster, such as one in a KMS. Each directory below
// this package implements one type, and sealtest checks it.
//
// Methods are safe for concurrent use, return when ctx ends, and read credentials again for each
// use. An error contains no secret, and has one of three kinds:
//
//	fault.Unavailable  the service cannot be reached, or its response is malformed
//	fault.Denied       the service rejects the node, or the key is disabled or gone
//	fault.Invalid      the data was not encrypted by this key for this binding
type Wrapper interface {
	Wrap(ctx context.Context, seed *secret.Bytes, b Binding) (Wrapped, error)
	Unwrap(ctx context.Context, w Wrapped, b Binding) (*secret.Bytes, error)
}

// Expiring is a Wrapper whose credential can expire.
type Expiring interface {
	// Renew extends the credential as far as the service allows, and returns its validity.
	Renew(ctx context.Context, b Binding) (Validity, error)
}

// Validity describes the credential of a Wrapper. The zero value never expires.
type Validity struct {
	// File has the credential.
	File string
	// Expires is when it expires without another renewal.
	Expires time.Time
	// Final is when renewals end, and Issued when a certificate began. They are zero if unknown.
	Issued, Final time.Time
	// Problem says why the times cannot be relied on.
	Problem string
}

// Binding says what a seed is for. A Wrapper decrypts the seed only with the same binding.
type Binding struct {
	Cluster string `json:"cluster"`
	Node    string `json:"node"`
	Seal    string `json:"seal"`
}

// String is the form that is authenticated. None of the fields can contain a space.
func (b Binding) String() string { return "conclave seal " + b.Cluster + " " + b.Node + " " + b.Seal }

// Wrapped is an encrypted seed.
type Wrapped struct {
	// Key identifies the key for the key holders who approve it. It is the same on every node and
	// for every version of the key.
	Key string `json:"key"`
	// Version changes when the key is rotated. It is empty if the Wrapper cannot tell.
	Version string `json:"key_version"`
	Blob    []byte `json:"encrypted_seed"`
}

// ErrWrongKey is the error for data that a Wrapper's key did not encrypt for the binding.
var ErrWrongKey error = fault.New(fault.Invalid, "the data was not encrypted by this key for this node")

// Attach returns the seed and a hash of the binding, for services without associated data. The
// caller wipes the result.
func (b Binding) Attach(seed *secret.Bytes) []byte {
	sum := sha256.Sum256([]byte(b.String()))
	return slices.Concat(seed.Expose(), sum[:])
}

// Detach is the inverse of Attach. It wipes plaintext.
func (b Binding) Detach(plaintext []byte) (*secret.Bytes, error) {
	defer secret.Wipe(plaintext)
	sum := sha256.Sum256([]byte(b.String()))
	if len(plaintext) != KeySize+len(sum) || subtle.ConstantTimeCompare(plaintext[KeySize:], sum[:]) != 1 {
		return nil, ErrWrongKey
	}
	return secret.Copy(plaintext[:KeySize]), nil
}

// maxBlob bounds an encrypted seed, so that a file stays below MaxFileSize.
const maxBlob = 32 << 10

// Seed is a random secret that a Wrapper has encrypted. It protects one root key in one file: an
// intruder on a node can have seen a seed, so no later root key may depend on it.
type Seed struct {
	Binding
	Wrapped
	secret *secret.Bytes
}

// NewSeed creates and encrypts a seed. The caller wipes it.
func NewSeed(ctx context.Context, w Wrapper, b Binding) (*Seed, error) {
	random := make([]byte, KeySize)
	_, _ = rand.Read(random)
	s := &Seed{Binding: b, secret: secret.Own(random)}
	var err error
	s.Wrapped, err = w.Wrap(ctx, s.secret, b)
	switch {
	case err != nil:
	case len(s.Blob) == 0 || len(s.Blob) > maxBlob || len(s.Key)+len(s.Version) > 4<<10:
		err = fault.New(fault.Unavailable, "the encrypted data is empty or too large")
	case reveals(s.Blob, random):
		err = fault.New(fault.Unavailable, "the data was returned without encryption")
	}
	if err != nil {
		s.Wipe()
		return nil, err
	}
	return s, nil
}

// reveals detects a program that only copies or encodes its input.
func reveals(blob, seed []byte) bool {
	start := seed[:15] // a multiple of 3 for base64, and shorter than a line of any dump
	return bytes.Contains(blob, start) || bytes.Contains(blob, hex.AppendEncode(nil, start)) ||
		bytes.Contains(blob, base64.StdEncoding.AppendEncode(nil, start))
}

// Verify checks that the Wrapper decrypts the seed again.
func (s *Seed) Verify(ctx context.Context, w Wrapper) error {
	back, err := w.Unwrap(ctx, s.Wrapped, s.Binding)
	if err != nil {
		return err
	}
	defer back.Wipe()
	if !back.Equal(s.secret) {
		return ErrWrongKey
	}
	return nil
}

// Wipe erases the seed.
func (s *Seed) Wipe() { s.secret.Wipe() }

// RoundTrip encrypts and decrypts a random seed, and returns the name of the key.
func RoundTrip(ctx context.Context, w Wrapper, b Binding) (key string, err error) {
	s, err := NewSeed(ctx, w, b)
	if err != nil {
		return "", err
	}
	defer s.Wipe()
	return s.Key, s.Verify(ctx, w)
}
