package postgresql

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"

	"golang.org/x/text/secure/precis"
	"golang.org/x/text/unicode/norm"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// iterations is what PostgreSQL uses. A generated password of 100 bits or more would be as safe
// with one, as nobody can try them all, and PostgreSQL takes such a verifier. But RFC 7677 asks for
// 4096, and some clients, the JDBC driver for one, refuse to log in with fewer.
const iterations = 4096

// verifier returns what PostgreSQL keeps of a password, in its own form (pg_authid.rolpassword):
//
//	SCRAM-SHA-256$4096:<salt>$<StoredKey>:<ServerKey>
func verifier(password string) (string, error) {
	// Clients differ in how they prepare such characters (RFC 4013 or 8265), and some would fail.
	if prepared, err := precis.OpaqueString.String(password); err != nil || prepared != password || norm.NFKC.String(password) != password {
		return "", fault.New(fault.Precondition, "the password has characters that clients normalize differently; use a password policy with ASCII characters")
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
