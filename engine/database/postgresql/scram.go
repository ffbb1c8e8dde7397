package postgresql

import (
	"golang.org/x/text/secure/precis"
	"golang.org/x/text/unicode/norm"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/pgscram"
)

// verifier returns what PostgreSQL stores of a password.
func verifier(password string) (string, error) {
	// Clients differ in how they prepare such characters (RFC 4013 or 8265), and some would fail.
	if prepared, err := precis.OpaqueString.String(password); err != nil || prepared != password || norm.NFKC.String(password) != password {
		return "", fault.New(fault.Precondition, "the password has characters that clients normalize differently; use a password policy with ASCII characters")
	}
	return pgscram.Verifier(password)
}
