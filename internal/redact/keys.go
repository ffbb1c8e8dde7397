package redact

import (
	"bytes"
	"encoding/base64"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	pemLabel = `[a-z0-9 +%-]{0,32}?PRIVATE(?:[ +-]|%20)KEY(?: BLOCK)?-----`
	// pemBody includes headers and escaped line breaks. It excludes quotes and braces, so that a
	// header in a comment does not hide the rules of a policy.
	pemBody = `[a-z0-9+/=\s\\%:,.()-]`
	// minEncoded is the length of an Ed25519 key in PKCS #8 and base64.
	minEncoded = 64
)

var (
	// Names are often converted to lowercase, and a truncated key has no footer.
	pemKey     = lazyregexp.New(`(?i)-----BEGIN` + pemLabel + `(?:` + pemBody + `*?-----END` + pemLabel + `|` + pemBody + `+)`)
	encodedKey = lazyregexp.New(`\b(?:M|LS0t|b3Bl)[A-Za-z0-9+/]{60,}(?:(?:\r?\n|(?:\\r)?\\n)[A-Za-z0-9+/]+)*=*`)
	jwkSecret  = lazyregexp.New(`("(?:d|p|q|dp|dq|qi|k)\\?"\s*:\s*\\?")[\w=-]{16,}`)
	lineBreaks = strings.NewReplacer(`\r`, "", `\n`, "")
)

func keyDigest(key string) string { return "private_key_" + digest(key) }

// PEMKeys removes the private keys from a PEM file, and keeps its certificates usable.
func PEMKeys(text string) string { return pemKey.ReplaceAllLiteralString(text, "") }

func privateKeys(text string) string {
	if strings.Contains(text, "-----") {
		text = pemKey.ReplaceAllStringFunc(text, keyDigest)
	}
	if len(text) < minEncoded {
		return text
	}
	if strings.Contains(text, `"kty`) {
		text = jwkSecret.ReplaceAllString(text, "${1}hidden")
	}
	if !containsAny(text, "M", "LS0t", "b3Bl") {
		return text
	}
	return encodedKey.ReplaceAllStringFunc(text, func(encoded string) string {
		// After an error, the result is the part before it, which has the header.
		plain, _ := base64.StdEncoding.DecodeString(lineBreaks.Replace(encoded))
		if isDERKey(plain) || bytes.Contains(plain, []byte("PRIVATE KEY-----")) || bytes.HasPrefix(plain, []byte("openssh-key-v1")) {
			return keyDigest(encoded)
		}
		return encoded
	})
}

// isDERKey recognizes PKCS #1, PKCS #8 and SEC 1: a sequence that starts with the version 0 or 1.
// Certificates, requests and public keys start differently.
func isDERKey(der []byte) bool {
	if len(der) < 8 || der[0] != 0x30 || der[1] > 0x82 {
		return false
	}
	content := der[2+max(int(der[1])-0x80, 0):]
	return content[0] == 2 && content[1] == 1 && content[2] <= 1
}
