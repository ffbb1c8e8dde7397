package seal

import (
	"bytes"
	"testing"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func receiver(t testing.TB) *Receiver {
	t.Helper()
	r, err := NewReceiver()
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func TestHandOver(t *testing.T) {
	t.Parallel()
	root, r, info := secret.Own(bytes.Repeat([]byte{7}, KeySize)), receiver(t), []byte("c1 epoch 1 n2.17 nonce")
	sealed, err := HandOver(root, r.PublicKey(), info)
	if err != nil {
		t.Fatal(err)
	}
	got, err := r.Open(info, sealed)
	if err != nil || !got.Equal(root) {
		t.Fatalf("another root key arrived: %v", err)
	}
	altered := bytes.Clone(sealed)
	altered[len(altered)-1] ^= 1
	for name, c := range map[string]struct {
		r            *Receiver
		info, sealed []byte
	}{
		"other receiver": {receiver(t), info, sealed},
		"other occasion": {r, []byte("c1 epoch 1 n2.18 nonce"), sealed},
		"altered":        {r, info, altered},
		"empty":          {r, info, nil},
		"cut short":      {r, info, sealed[:100]},
	} {
		if _, err := c.r.Open(c.info, c.sealed); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestHandOverRefuses(t *testing.T) {
	t.Parallel()
	root := secret.Own(bytes.Repeat([]byte{7}, KeySize))
	for _, key := range [][]byte{nil, []byte("key"), bytes.Repeat([]byte{0xff}, len(receiver(t).PublicKey()))} {
		if _, err := HandOver(root, key, nil); !fault.Is(err, fault.Invalid) {
			t.Errorf("a public key of %d bytes: %v", len(key), err)
		}
	}
	if _, err := HandOver(secret.Own(nil), receiver(t).PublicKey(), nil); !fault.Is(err, fault.Invalid) {
		t.Errorf("no root key: %v", err)
	}
}

func FuzzReceive(f *testing.F) {
	r := receiver(f)
	sealed, err := HandOver(secret.Own(bytes.Repeat([]byte{7}, KeySize)), r.PublicKey(), nil)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(sealed)
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := r.Open(nil, b); err == nil && !bytes.Equal(b, sealed) {
			t.Error("opened a forgery")
		}
	})
}
