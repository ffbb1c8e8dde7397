package class

import (
	"bytes"
	"encoding/pem"
	"errors"

	"golang.org/x/crypto/ssh"

	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// maxOpenSSH has room for RSA of 4,096 bits. The parser of this format tests the primes: 8,192 bits
// take it half a second.
const maxOpenSSH = 4 << 10

// sshKey takes private keys with or without passphrase, and public keys and certificates as in
// authorized_keys.
func sshKey(v Value) (int64, error) {
	if !v.Object {
		if bytes.Contains(v.Data, []byte("-----BEGIN")) {
			_, err := sshPrivate(v.Data)
			return 0, err
		}
		_, expires, err := sshPublic(v.Data)
		return expires, err
	}
	private, hasPrivate := v.text("private_key")
	public, hasPublic := v.text("public_key")
	if !hasPrivate && !hasPublic || hasPrivate != v.has("private_key") || hasPublic != v.has("public_key") {
		return 0, errSSH
	}
	var mine, stated ssh.PublicKey
	var expires int64
	var err error
	if hasPrivate {
		if mine, err = sshPrivate(private); err != nil {
			return 0, err
		}
	}
	if hasPublic {
		if stated, expires, err = sshPublic(public); err != nil {
			return 0, err
		}
	}
	if mine != nil && stated != nil && !bytes.Equal(mine.Marshal(), stated.Marshal()) {
		return 0, invalid("the public key of the ssh-key does not match its private key")
	}
	return expires, nil
}

var errSSH = invalid("an ssh-key must be a private key in ssh-keygen format, an authorized_keys line, or a JSON object with these in the fields private_key and public_key")

// sshPrivate returns the public half of a private key, or nil when a passphrase hides it.
func sshPrivate(data []byte) (ssh.PublicKey, error) {
	if len(data) > 2*maxKey {
		return nil, errSSH
	}
	if block, _ := pem.Decode(data); block != nil && pemtext.IsEncrypted(block) {
		return nil, nil
	} else if block != nil && block.Type == "OPENSSH PRIVATE KEY" && len(data) > maxOpenSSH {
		return nil, invalid("an ssh-key in OpenSSH format can have at most 4096 bits; store a larger key as PKCS #8 ('ssh-keygen -p -m PKCS8')")
	}
	key, err := ssh.ParseRawPrivateKey(data)
	if locked := new(ssh.PassphraseMissingError); errors.As(err, &locked) {
		return locked.PublicKey, nil
	}
	if err != nil {
		return nil, errSSH
	}
	signer, err := ssh.NewSignerFromKey(key)
	if err != nil {
		return nil, errSSH
	}
	return signer.PublicKey(), nil
}

// sshPublic returns a public key and, when it stands in a certificate, the end of that.
func sshPublic(line []byte) (ssh.PublicKey, int64, error) {
	if line = bytes.TrimSpace(line); len(line) > 2*maxKey || bytes.ContainsAny(line, "\r\n") {
		return nil, 0, errSSH
	}
	key, _, _, _, err := ssh.ParseAuthorizedKey(line)
	if err != nil {
		return nil, 0, errSSH
	}
	c, ok := key.(*ssh.Certificate)
	if !ok {
		return key, 0, nil
	}
	if c.ValidBefore > latest {
		return c.Key, 0, nil
	}
	return c.Key, int64(c.ValidBefore), nil
}

// sshStarts returns the start of a certificate's validity, and 0 for anything else.
func sshStarts(line []byte) int64 {
	key, _, _, _, _ := ssh.ParseAuthorizedKey(line)
	if c, ok := key.(*ssh.Certificate); ok && c.ValidAfter <= latest {
		return int64(c.ValidAfter)
	}
	return 0
}
