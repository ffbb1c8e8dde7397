package transit

import (
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/hpke"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/binary"
	"io"
)

// encapsulationSize is that of the KEM MLKEM768-X25519.
const encapsulationSize = 1120

var (
	// errDecrypt is the only error for a wrong key, context, associated data or ciphertext.
	errDecrypt = invalid("message authentication failed: the ciphertext, the key, the context or the associated data is wrong")
	errRSAData = invalid("RSA keys do not support associated_data")
	errPublic  = invalid("this key version has only a public key")
)

// derive returns n bytes for a context: HKDF-SHA-256 without a salt, as in Vault.
func (m *material) derive(context []byte, n int) []byte {
	derived, _ := hkdf.Key(sha256.New, m.key, nil, string(context), n) // n is far below the limit
	return derived
}

// cipherFor returns the cipher for a context, which is nil unless the key is derived. The keys for
// convergent nonces follow the cipher's key in the derived bytes.
func (m *material) cipherFor(context []byte, convergent bool) (aead cipher.AEAD, nonceKeys []byte, err error) {
	if context == nil {
		return m.aead, nil, nil
	}
	n := m.kind.size
	if convergent {
		n += 2 * sha256.Size
	}
	derived := m.derive(context, n)
	defer clear(derived[:m.kind.size])
	aead, err = m.kind.newAEAD(derived[:m.kind.size])
	return aead, derived[m.kind.size:], err
}

// convergentNonce is Vault's if there is no associated data. Vault's ignores that data, so two
// messages that differ only in it share a nonce, which reveals the authentication key of GCM. With
// associated data, the nonce therefore covers both, under a key of its own.
func convergentNonce(keys, plaintext, associated []byte) []byte {
	if len(associated) == 0 {
		h := hmac.New(sha256.New, keys[:sha256.Size])
		h.Write(plaintext)
		return h.Sum(nil)
	}
	h := hmac.New(sha256.New, keys[sha256.Size:])
	h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(associated))))
	h.Write(associated)
	h.Write(plaintext)
	return h.Sum(nil)
}

// encrypt returns the nonce or the encapsulated key, followed by the ciphertext and its tag.
func (m *material) encrypt(random io.Reader, plaintext, context, associated []byte, convergent bool) ([]byte, error) {
	switch public := m.public.(type) {
	case *rsa.PublicKey:
		if len(associated) > 0 {
			return nil, errRSAData
		}
		if most := public.Size() - 2*sha256.Size - 2; len(plaintext) > most {
			return nil, invalid("this RSA key can encrypt at most %d bytes; encrypt a data key instead", most)
		}
		return rsa.EncryptOAEP(sha256.New(), rand.Reader, public, plaintext, nil)
	case hpke.PublicKey:
		encapsulated, sender, err := hpke.NewSender(public, hpke.HKDFSHA256(), hpke.AES256GCM(), nil)
		if err != nil {
			return nil, invalid("the imported public key is invalid")
		}
		sealed, err := sender.Seal(associated, plaintext)
		return append(encapsulated, sealed...), err
	}
	if m.aead == nil {
		return nil, corrupt(errMaterial)
	}
	aead, nonceKeys, err := m.cipherFor(context, convergent)
	if err != nil {
		return nil, corrupt(err)
	}
	nonce := make([]byte, aead.NonceSize(), aead.NonceSize()+len(plaintext)+aead.Overhead())
	if len(nonceKeys) > 0 {
		copy(nonce, convergentNonce(nonceKeys, plaintext, associated))
	} else if _, err := io.ReadFull(random, nonce); err != nil {
		return nil, err
	}
	return aead.Seal(nonce, nonce, plaintext, associated), nil
}

// decrypt may overwrite the ciphertext.
func (m *material) decrypt(ciphertext, context, associated []byte) (plaintext []byte, err error) {
	switch private := m.private.(type) {
	case *rsa.PrivateKey:
		if len(associated) > 0 {
			return nil, errRSAData
		}
		if len(ciphertext) != private.Size() { // RFC 8017, 7.1.2; Go accepts shorter ones
			return nil, errDecrypt
		}
		plaintext, err = rsa.DecryptOAEP(sha256.New(), nil, private, ciphertext, nil)
	case hpke.PrivateKey:
		plaintext, err = openHPKE(private, ciphertext, associated)
	default:
		if m.aead == nil {
			return nil, errPublic
		}
		plaintext, err = m.openAEAD(ciphertext, context, associated)
	}
	if err != nil {
		return nil, errDecrypt
	}
	return plaintext, nil
}

func openHPKE(private hpke.PrivateKey, ciphertext, associated []byte) ([]byte, error) {
	if len(ciphertext) < encapsulationSize {
		return nil, errDecrypt
	}
	recipient, err := hpke.NewRecipient(ciphertext[:encapsulationSize], private, hpke.HKDFSHA256(), hpke.AES256GCM(), nil)
	if err != nil {
		return nil, err
	}
	return recipient.Open(associated, ciphertext[encapsulationSize:])
}

func (m *material) openAEAD(ciphertext, context, associated []byte) ([]byte, error) {
	aead, _, err := m.cipherFor(context, false)
	if err != nil || len(ciphertext) < aead.NonceSize() {
		return nil, errDecrypt
	}
	nonce, sealed := ciphertext[:aead.NonceSize()], ciphertext[aead.NonceSize():]
	return aead.Open(sealed[:0], nonce, sealed, associated)
}
