// Package sshkey generates the SSH keys that clients have signed, so that no private key leaves the
// machine that uses it.
package sshkey

import (
	"crypto/ed25519"
	"crypto/rand"
	"encoding/pem"
	"errors"

	"golang.org/x/crypto/ssh"
)

// Key is an Ed25519 key.
type Key struct{ Private ed25519.PrivateKey }

// New generates a key.
func New() *Key {
	_, private, _ := ed25519.GenerateKey(rand.Reader) // the system's source does not fail
	return &Key{private}
}

// Public returns the line of a .pub file.
func (k *Key) Public() string {
	public, _ := ssh.NewPublicKey(k.Private.Public()) // it supports the type
	return string(ssh.MarshalAuthorizedKey(public))
}

// PEM returns the private key in OpenSSH's format.
func (k *Key) PEM() string {
	block, _ := ssh.MarshalPrivateKey(k.Private, "") // it supports the type
	return string(pem.EncodeToMemory(block))
}

// ParseCertificate reads the signed_key of a response.
func ParseCertificate(text string) (*ssh.Certificate, error) {
	key, _, _, _, _ := ssh.ParseAuthorizedKey([]byte(text))
	if cert, ok := key.(*ssh.Certificate); ok {
		return cert, nil
	}
	return nil, errors.New("the response has no SSH certificate")
}
