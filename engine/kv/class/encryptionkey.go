package class

import (
	"bytes"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"

	"github.com/conclave-secrets/conclave/internal/pemtext"
)

func encryptionKey(v Value) (int64, error) {
	key, ok := v.word("key")
	if !ok || !isKeySize(len(key)) && !isKeyText(key) && !isKeyPEM(key) {
		return 0, invalid("an encryption-key must be 16, 24, 32 or 64 bytes (raw, hex or base64) or a PEM key; in a JSON object, put it as a string in the field key")
	}
	return 0, nil
}

// isKeySize knows AES-128, AES-192, AES-256 and ChaCha20, and the double keys of AES-256 in the
// modes XTS and SIV.
func isKeySize(n int) bool { return n == 16 || n == 24 || n == 32 || n == 64 }

func isKeyText(text []byte) bool {
	text = bytes.TrimSpace(text)
	if len(text) > 2*64 {
		return false
	}
	var raw [2 * 64]byte
	for _, decode := range []func(dst, src []byte) (int, error){
		hex.Decode, base64.StdEncoding.Decode, base64.RawStdEncoding.Decode, base64.URLEncoding.Decode, base64.RawURLEncoding.Decode,
	} {
		if n, err := decode(raw[:], text); err == nil && isKeySize(n) {
			return true
		}
	}
	return false
}

func isKeyPEM(data []byte) bool {
	found, whole := blocks(data)
	if !whole || len(found) != 1 {
		return false
	}
	if pemtext.IsPrivateKey(found[0]) {
		if pemtext.IsEncrypted(found[0]) {
			return true
		}
		_, ok := privateKey(found[0])
		return ok
	}
	_, err := x509.ParsePKIXPublicKey(found[0].Bytes)
	return err == nil
}
