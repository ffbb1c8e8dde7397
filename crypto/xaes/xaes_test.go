package xaes

import (
	"bytes"
	"crypto/cipher"
	"crypto/rand"
	"crypto/sha3"
	"encoding/hex"
	"io"
	"testing"

	"github.com/tink-crypto/tink-go/v2/aead"
	"github.com/tink-crypto/tink-go/v2/aead/xaesgcm"
	"github.com/tink-crypto/tink-go/v2/insecuresecretdataaccess"
	"github.com/tink-crypto/tink-go/v2/keyset"
	"github.com/tink-crypto/tink-go/v2/secretdata"
	"github.com/tink-crypto/tink-go/v2/tink"
)

func newAEAD(t testing.TB, key []byte) *AEAD {
	t.Helper()
	a, err := New(key)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// The vectors of the specification; the second has the top bit of L set.
func TestVectors(t *testing.T) {
	t.Parallel()
	for _, v := range []struct {
		key                   byte
		k1, aad, wantCiphered string
	}{
		{1, "e531954aca063d5b8d9c47a47d4cc6f0", "", "ce546ef63c9cc60765923609b33a9a1974e96e52daf2fcf7075e2271"},
		{3, "23810ec50edb99f374409466ed1f4b7b", "c2sp.org/XAES-256-GCM", "986ec1832593df5443a179437fd083bf3fdb41abd740a21f71eb769d"},
	} {
		a := newAEAD(t, bytes.Repeat([]byte{v.key}, KeySize))
		if got := hex.EncodeToString(a.k1[:]); got != v.k1 {
			t.Errorf("key %d: K1 = %s, want %s", v.key, got, v.k1)
		}
		got := a.Seal(nil, []byte("ABCDEFGHIJKLMNOPQRSTUVWX"), []byte("XAES-256-GCM"), []byte(v.aad))
		if hex.EncodeToString(got) != v.wantCiphered {
			t.Errorf("key %d: sealed %x, want %s", v.key, got, v.wantCiphered)
		}
	}
}

// The specification's accumulated test: 10,000 messages of random keys, nonces, texts and lengths.
func TestAccumulated(t *testing.T) {
	t.Parallel()
	random, sum := sha3.NewSHAKE128(), sha3.NewSHAKE128()
	read := func(n int) []byte {
		b := make([]byte, n)
		if _, err := io.ReadFull(random, b); err != nil {
			t.Fatal(err)
		}
		return b
	}
	for range 10_000 {
		a, nonce := newAEAD(t, read(KeySize)), read(NonceSize)
		plaintext := read(int(read(1)[0]))
		aad := read(int(read(1)[0]))
		sealed := a.Seal(nil, nonce, plaintext, aad)
		opened, err := a.Open(nil, nonce, sealed, aad)
		if err != nil || !bytes.Equal(opened, plaintext) {
			t.Fatalf("opened %x, %v; want %x", opened, err, plaintext)
		}
		_, _ = sum.Write(sealed)
	}
	got := make([]byte, 32)
	_, _ = sum.Read(got)
	if want := "e6b9edf2df6cec60c8cbd864e2211b597fb69a529160cd040d56c0c210081939"; hex.EncodeToString(got) != want {
		t.Errorf("accumulated hash %x, want %s", got, want)
	}
}

func tinkAEAD(t *testing.T, key []byte) tink.AEAD {
	t.Helper()
	params, err := xaesgcm.NewParameters(xaesgcm.VariantNoPrefix, 12)
	if err != nil {
		t.Fatal(err)
	}
	k, err := xaesgcm.NewKey(secretdata.NewBytesFromData(key, insecuresecretdataaccess.Token{}), 0, params)
	if err != nil {
		t.Fatal(err)
	}
	m := keyset.NewManager()
	id, err := m.AddKey(k)
	if err != nil {
		t.Fatal(err)
	}
	if err := m.SetPrimary(id); err != nil {
		t.Fatal(err)
	}
	h, err := m.Handle()
	if err != nil {
		t.Fatal(err)
	}
	oracle, err := aead.New(h)
	if err != nil {
		t.Fatal(err)
	}
	return oracle
}

// Tink writes nonce and ciphertext in one string.
func TestAgreesWithTink(t *testing.T) {
	t.Parallel()
	for size := range 100 {
		key, nonce, text, aad := make([]byte, KeySize), make([]byte, NonceSize), make([]byte, size*7), make([]byte, size)
		for _, b := range [][]byte{key, nonce, text, aad} {
			_, _ = rand.Read(b)
		}
		ours, theirs := newAEAD(t, key), tinkAEAD(t, key)
		got, err := theirs.Decrypt(ours.Seal(nonce, nonce, text, aad), aad)
		if err != nil || !bytes.Equal(got, text) {
			t.Fatalf("size %d: Tink does not open what we seal: %v", size, err)
		}
		sealed, err := theirs.Encrypt(text, aad)
		if err != nil {
			t.Fatal(err)
		}
		got, err = ours.Open(nil, sealed[:NonceSize], sealed[NonceSize:], aad)
		if err != nil || !bytes.Equal(got, text) {
			t.Fatalf("size %d: we do not open what Tink seals: %v", size, err)
		}
	}
}

func TestEveryAlteredBitIsRefused(t *testing.T) {
	t.Parallel()
	a := newAEAD(t, make([]byte, KeySize))
	nonce, aad := []byte("ABCDEFGHIJKLMNOPQRSTUVWX"), []byte("aad")
	sealed := a.Seal(nil, nonce, []byte("text"), aad)
	for _, part := range [][]byte{nonce, sealed, aad} {
		for bit := range 8 * len(part) {
			part[bit/8] ^= 1 << (bit % 8)
			if _, err := a.Open(nil, nonce, sealed, aad); err == nil {
				t.Errorf("bit %d of %d altered: opened", bit, 8*len(part))
			}
			part[bit/8] ^= 1 << (bit % 8)
		}
	}
	if _, err := a.Open(nil, nonce, sealed[:Overhead-1], aad); err == nil {
		t.Error("opened a message shorter than its tag")
	}
}

func TestSizes(t *testing.T) {
	t.Parallel()
	for _, n := range []int{0, 16, 31, 33} {
		if _, err := New(make([]byte, n)); err == nil {
			t.Errorf("took a key of %d bytes", n)
		}
	}
	var a cipher.AEAD = newAEAD(t, make([]byte, KeySize))
	if a.NonceSize() != 24 || a.Overhead() != 16 {
		t.Errorf("nonce %d, overhead %d", a.NonceSize(), a.Overhead())
	}
	defer func() {
		if recover() == nil {
			t.Error("took a nonce of 12 bytes")
		}
	}()
	a.Seal(nil, make([]byte, 12), nil, nil)
}

func BenchmarkSeal256(b *testing.B) {
	a := newAEAD(b, make([]byte, KeySize))
	nonce, text, out := make([]byte, NonceSize), make([]byte, 256), make([]byte, 0, 512)
	b.ReportAllocs()
	for b.Loop() {
		a.Seal(out, nonce, text, nil)
	}
}
