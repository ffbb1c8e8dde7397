// Package pgscram computes what PostgreSQL stores of a password.
package pgscram

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"

	"golang.org/x/text/secure/precis"
)

// iterations is what PostgreSQL uses. A generated password would be as safe with one, but RFC 7677
// asks for 4096, and the JDBC driver rejects fewer.
const iterations = 4096

// Verifier returns the value of pg_authid.rolpassword for a password:
//
//	SCRAM-SHA-256$4096:<salt>$<StoredKey>:<ServerKey>
func Verifier(password string) (string, error) {
	if normalized, err := precis.OpaqueString.String(password); err == nil { // as clients do
		password = normalized
	}
	salt := make([]byte, 16)
	_, _ = rand.Read(salt) // never fails
	return verifierWith(password, salt)
}

func verifierWith(password string, salt []byte) (string, error) {
	salted, err := pbkdf2.Key(sha256.New, password, salt, iterations, sha256.Size)
	if err != nil {
		return "", err
	}
	stored := sha256.Sum256(sum(salted, "Client Key"))
	encode := base64.StdEncoding.EncodeToString
	return fmt.Sprintf("SCRAM-SHA-256$%d:%s$%s:%s", iterations, encode(salt), encode(stored[:]), encode(sum(salted, "Server Key"))), nil
}

func sum(key []byte, text string) []byte {
	h := hmac.New(sha256.New, key)
	h.Write([]byte(text))
	return h.Sum(nil)
}
