package sshkey

import (
	"testing"

	"golang.org/x/crypto/ssh"
)

func TestHalvesMatch(t *testing.T) {
	t.Parallel()
	key := New()
	signer, err := ssh.ParsePrivateKey([]byte(key.PEM()))
	if err != nil || string(ssh.MarshalAuthorizedKey(signer.PublicKey())) != key.Public() {
		t.Errorf("the private key does not match the public one: %v", err)
	}
}

func FuzzParseCertificate(f *testing.F) {
	f.Add(New().Public())
	f.Fuzz(func(t *testing.T, text string) {
		if cert, err := ParseCertificate(text); (cert == nil) == (err == nil) {
			t.Errorf("got %v and %v", cert, err)
		}
	})
}
