// Package pgscram computes what PostgreSQL stores of a password.
package pgscram

import (
	"crypto/hmac"
	"crypto/pbkdf2"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// iterations is what PostgreSQL uses. A generated password would be as safe with one, but RFC 7677
// asks for 4096, and the JDBC driver rejects fewer.
const iterations = 4096

// ErrAmbiguous is for a password that has no verifier with which every client can log in.
var ErrAmbiguous = fault.New(fault.Precondition, "the password has characters that PostgreSQL clients normalize differently; use a password or a password policy with only ASCII characters")

// Verifier returns the value of pg_authid.rolpassword for a password:
//
//	SCRAM-SHA-256$4096:<salt>$<StoredKey>:<ServerKey>
func Verifier(password string) (string, error) {
	if !isNormalized(password) {
		return "", ErrAmbiguous
	}
	salt := make([]byte, 16)
	_, _ = rand.Read(salt) // never fails
	return verifierWith(password, salt)
}

// isNormalized reports whether every client hashes the password as it is. libpq and JDBC apply
// SASLprep (RFC 4013), pgx applies RFC 8265, and some clients apply nothing.
func isNormalized(password string) bool {
	return norm.NFKC.IsNormalString(password) && !strings.ContainsFunc(password, isMapped)
}

// isMapped covers the characters that SASLprep drops or replaces with a space (RFC 3454, B.1 and
// C.1.2).
func isMapped(r rune) bool {
	return r > unicode.MaxASCII && (unicode.In(r, unicode.Zs, unicode.Cf, unicode.Variation_Selector) || strings.ContainsRune("\u034f\u1806", r))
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
