package userpass

import (
	"context"

	"golang.org/x/crypto/bcrypt"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// A password can be given as a bcrypt hash that was made elsewhere. The first login replaces that
// by argon2id. Until then a login for the name takes the time of bcrypt besides.

// maxCost takes about a second of a core, which anybody can ask for who knows the name.
const maxCost = 14

var bcryptForm = lazyregexp.New(`^\$2[aby]\$\d\d\$[./A-Za-z0-9]{53}$`)

func checkBcrypt(hash string) error {
	cost, err := bcrypt.Cost([]byte(hash))
	switch {
	case !bcryptForm.MatchString(hash) || err != nil:
		return fault.New(fault.Invalid, "password_hash must be a bcrypt hash: 60 characters starting with $2a$, $2b$ or $2y$; in a shell, put it in single quotes")
	case cost > maxCost:
		return fault.New(fault.Invalid, "the cost of password_hash must be at most %d", maxCost)
	}
	return nil
}

// matchesBcrypt takes the password as it was typed, as whoever made the hash did. It does the usual
// work, too, or a cheap hash would tell by its speed that there is such a user.
func (m *method) matchesBcrypt(ctx context.Context, call *engine.Call, password, hash string) (bool, error) {
	if _, err := m.key(ctx, call, normal(password), nil); err != nil {
		return false, err
	}
	return engine.Ask(ctx, call, "bcrypt "+hash, func(ctx context.Context) (bool, error) {
		return inTurn(ctx, m.hasher, func() bool { return bcrypt.CompareHashAndPassword([]byte(hash), []byte(password)) == nil })
	})
}
