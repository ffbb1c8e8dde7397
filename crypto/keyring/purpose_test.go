package keyring

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"testing"

	"github.com/conclave-secrets/conclave/crypto/secret"
)

func TestVerifyTellsRetiredTermsFromCurrentOnes(t *testing.T) {
	t.Parallel()
	ring, message := New("c1").Rotate().Rotate(), []byte("sum")
	for _, c := range []struct {
		term, least uint32
		want        Trust
	}{
		{0, 0, Current},
		{0, 1, Current},
		{0, 2, Retired},
		{1, 0, Current},
		{1, 2, Retired},
		{2, 2, Current},
		{3, 2, Current},
		{3, 4, Retired},
	} {
		if got := ring.Verify(Snapshots, message, ring.MAC(Snapshots, c.term, message), c.least); got != c.want {
			t.Errorf("term %d with least term %d: trust %d, want %d", c.term, c.least, got, c.want)
		}
	}
	for name, mac := range map[string][]byte{
		"another purpose": ring.MAC(PeerProofs, 3, message),
		"another message": ring.MAC(Snapshots, 3, nil),
		"another keyring": New("c1").MAC(Snapshots, 1, message),
		"a later term":    ring.Rotate().MAC(Snapshots, 4, message),
		"nothing":         nil,
	} {
		if got := ring.Verify(Snapshots, message, mac, 0); got != Forged {
			t.Errorf("%s: trust %d", name, got)
		}
	}
	released := hmac.New(sha256.New, expand(ring.permanent(), "purpose", "c1", "archive"))
	released.Write(message)
	if !bytes.Equal(released.Sum(nil), ring.MAC(Snapshots, 0, message)) {
		t.Error("term 0 is not the key of earlier versions")
	}
}

func TestTermInReadsAWrappedKeyring(t *testing.T) {
	t.Parallel()
	first := New("a cluster id that is longer than one key of the keyring")
	for _, ring := range []*Keyring{first, first.Rotate(), first.Rotate().Foreign()} {
		wrapped, err := ring.Wrap(secret.Own(make([]byte, keySize)))
		if got := TermIn(wrapped); err != nil || got != ring.Term() {
			t.Errorf("term %d, want %d: %v", got, ring.Term(), err)
		}
	}
	if got := TermIn(nil); got != 0 {
		t.Errorf("term %d without a keyring", got)
	}
}
