// Package sealtest has the conformance suite for seals, and a stand-in for a KMS that can fail.
package sealtest

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/seal"
)

// Binding is the one that the suite uses.
var Binding = seal.Binding{Cluster: "testcluster", Node: "n1", Seal: "test"}

// Subject is one type of seal in several configurations.
type Subject struct {
	Working seal.Wrapper
	// OtherKey works with another key. It is nil if a Wrapped selects the key itself.
	OtherKey seal.Wrapper
	// Denied has invalid credentials, and Unavailable cannot reach its service.
	Denied, Unavailable seal.Wrapper
}

// Run checks the contract of seal.Wrapper.
func Run(t *testing.T, s Subject) {
	t.Helper()
	ctx, seed := t.Context(), secret.Own(Random())
	wrapped, err := s.Working.Wrap(ctx, seed, Binding)
	if err != nil {
		t.Fatal(err)
	}
	fails := func(what string, err error, kind fault.Kind) {
		t.Helper()
		if !fault.Is(err, kind) {
			t.Errorf("%s: got %v (%v), want an error of the kind %v", what, err, fault.KindOf(err), kind)
		} else if Contains([]byte(fault.Detail(err)), seed.Expose()) {
			t.Errorf("%s: the error contains the seed", what)
		}
	}
	if Contains(wrapped.Blob, seed.Expose()) {
		t.Error("the result contains the seed")
	}
	var all sync.WaitGroup
	for range 3 {
		all.Go(func() {
			if back, err := s.Working.Unwrap(ctx, wrapped, Binding); err != nil || !back.Equal(seed) {
				t.Errorf("the seed does not come back: %v", err)
			}
			again, err := s.Working.Wrap(ctx, seed, Binding)
			if err != nil || again.Key != wrapped.Key || again.Version != wrapped.Version || bytes.Equal(again.Blob, wrapped.Blob) {
				t.Errorf("a second encryption must name the same key and version and differ otherwise: %q, %q, %v", again.Key, again.Version, err)
			}
		})
	}
	all.Wait()
	b := Binding
	for _, other := range []seal.Binding{{Cluster: "x", Node: b.Node, Seal: b.Seal}, {Cluster: b.Cluster, Node: "x", Seal: b.Seal}, {Cluster: b.Cluster, Node: b.Node, Seal: "x"}} {
		_, err := s.Working.Unwrap(ctx, wrapped, other)
		fails("another binding", err, fault.Invalid)
	}
	altered, cut := wrapped, wrapped
	altered.Blob, cut.Blob = bytes.Clone(wrapped.Blob), wrapped.Blob[:len(wrapped.Blob)-8]
	altered.Blob[len(altered.Blob)-10] ^= 1
	for what, w := range map[string]seal.Wrapped{"altered data": altered, "truncated data": cut} {
		_, err := s.Working.Unwrap(ctx, w, Binding)
		fails(what, err, fault.Invalid)
	}
	if s.OtherKey != nil {
		_, err = s.OtherKey.Unwrap(ctx, wrapped, Binding)
		fails("another key", err, fault.Invalid)
	}
	for kind, w := range map[fault.Kind]seal.Wrapper{fault.Denied: s.Denied, fault.Unavailable: s.Unavailable} {
		_, err = w.Wrap(ctx, seed, Binding)
		fails("encryption by a seal that does not work", err, kind)
		_, err = w.Unwrap(ctx, wrapped, Binding)
		fails("decryption by a seal that does not work", err, kind)
	}
}

// Random returns 32 random bytes.
func Random() []byte {
	b := make([]byte, seal.KeySize)
	_, _ = rand.Read(b)
	return b
}

// Contains reports whether data has the beginning of a key, raw or in a common encoding.
func Contains(data, key []byte) bool {
	key = key[:15]
	for _, form := range []string{string(key), hex.EncodeToString(key), base64.StdEncoding.EncodeToString(key), base64.URLEncoding.EncodeToString(key)} {
		if bytes.Contains(data, []byte(form)) {
			return true
		}
	}
	return false
}

// File writes a private file that is removed with the test.
func File(t testing.TB, content ...string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(strings.Join(content, "")), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// Known is a seal that returns one seed for any input, as an intruder who has seen it could.
type Known []byte

// Wrap implements seal.Wrapper.
func (Known) Wrap(context.Context, *secret.Bytes, seal.Binding) (seal.Wrapped, error) {
	return seal.Wrapped{}, fault.New(fault.Denied, "a known seed cannot encrypt")
}

// Unwrap implements seal.Wrapper.
func (k Known) Unwrap(context.Context, seal.Wrapped, seal.Binding) (*secret.Bytes, error) {
	return secret.Copy(k), nil
}
