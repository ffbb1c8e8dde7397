package xaes

import (
	"bytes"
	"crypto/rand"
	"testing"
)

func newBoth(t testing.TB) (*Shared, *AEAD) {
	key := []byte(rand.Text() + rand.Text())[:KeySize]
	s, err := NewShared(key)
	if err != nil {
		t.Fatal(err)
	}
	plain, err := New(key)
	if err != nil {
		t.Fatal(err)
	}
	return s, plain
}

// Nodes that derive a key for each message read what Shared seals, and the other way round. There
// are more nonces than Shared keeps ciphers for, and each comes three times: new, missed, kept.
func TestSharedIsOrdinaryXAES(t *testing.T) {
	t.Parallel()
	s, plain := newBoth(t)
	for range 1000 {
		text, data := []byte(rand.Text()), []byte(rand.Text())
		sealed := s.Seal([]byte("before"), text, data)[len("before"):]
		if got, err := plain.Open(nil, sealed[:NonceSize], sealed[NonceSize:], data); err != nil || !bytes.Equal(got, text) {
			t.Fatalf("what Shared has sealed opens as %q: %v", got, err)
		}
		nonce := make([]byte, NonceSize)
		_, _ = rand.Read(nonce[4:]) // so all are of one set
		for _, sealed := range [][]byte{sealed, plain.Seal(nonce, nonce, text, data)} {
			for range 3 {
				if got, err := s.Open(nil, sealed, data); err != nil || !bytes.Equal(got, text) {
					t.Fatalf("Shared opens %q as %q: %v", text, got, err)
				}
			}
		}
	}
}

func TestSharedRefusesEachChangeOfAKeptMessage(t *testing.T) {
	t.Parallel()
	s, _ := newBoth(t)
	sealed := s.Seal(nil, []byte("text"), nil)
	for range 2 {
		if _, err := s.Open(nil, sealed, nil); err != nil {
			t.Fatal(err)
		}
	}
	for i := range sealed {
		changed := bytes.Clone(sealed)
		changed[i] ^= 0x80
		for _, bad := range [][]byte{changed, sealed[:i]} {
			if _, err := s.Open(nil, bad, nil); err == nil {
				t.Errorf("a message that is changed or cut at byte %d opens", i)
			}
		}
	}
}

func TestSharedLimitsTheUseOfADerivedKey(t *testing.T) {
	t.Parallel()
	s, _ := newBoth(t)
	uses, nonces := map[[half]byte]int{}, map[[NonceSize]byte]bool{}
	var sealed []byte
	for range perKey + 10 {
		sealed = s.Seal(sealed[:0], nil, nil)
		uses[[half]byte(sealed)]++
		if len(nonces) < 1000 {
			if nonces[[NonceSize]byte(sealed)] {
				t.Fatal("a nonce is used twice")
			}
			nonces[[NonceSize]byte(sealed)] = true
		}
	}
	for _, n := range uses {
		if n != perKey && n != 10 {
			t.Errorf("one of %d keys has sealed %d messages", len(uses), n)
		}
	}
}

func TestSharedKeepsOnlyWhatIsShared(t *testing.T) {
	s, plain := newBoth(t)
	for range 1000 {
		nonce := make([]byte, NonceSize)
		_, _ = rand.Read(nonce)
		if _, err := s.Open(nil, plain.Seal(nonce, nonce, nil, nil), nil); err != nil {
			t.Fatal(err)
		}
	}
	for i := range s.sets {
		if s.sets[i].kept[0].Load() != nil {
			t.Fatal("the key of a single message is kept")
		}
	}
	sealed, room := make([]byte, 0, 128), make([]byte, 0, 128)
	if n := testing.AllocsPerRun(100, func() { _, _ = s.Open(room, s.Seal(sealed, []byte("text"), nil), nil) }); n > 1 {
		t.Errorf("sealing and opening allocate %v times", n)
	}
}
