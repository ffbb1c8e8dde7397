package core

import (
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// EncryptSession encrypts the cookie of a console session so that every unsealed node can read it.
func (c *Core) EncryptSession(plain []byte) ([]byte, error) {
	return c.withView(func(v *state.View) ([]byte, error) { return v.Seal(keyring.ConsoleSessions, plain), nil })
}

// DecryptSession reverses EncryptSession.
func (c *Core) DecryptSession(encrypted []byte) ([]byte, error) {
	return c.withView(func(v *state.View) ([]byte, error) {
		if plain, ok := v.Unseal(keyring.ConsoleSessions, encrypted); ok {
			return plain, nil
		}
		return nil, fault.New(fault.Unauthenticated, "the session is not valid in this cluster; sign in again")
	})
}

func (c *Core) withView(use func(*state.View) ([]byte, error)) ([]byte, error) {
	_, done, err := c.use()
	if err != nil {
		return nil, err
	}
	defer done()
	v, err := c.host.View()
	if err != nil {
		return nil, err
	}
	return use(v)
}
