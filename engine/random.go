package engine

import (
	"crypto/rand"
	"io"
)

// Rand returns the source of nonces, serial numbers and symmetric keys. Unlike Ask it costs no
// second run. Each run of a request reads other bytes, and only the last run takes effect.
func (c *Call) Rand() io.Reader {
	if c.TestRand != nil {
		return c.TestRand
	}
	return rand.Reader
}

// RandomBytes returns n bytes from Rand.
func (c *Call) RandomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = io.ReadFull(c.Rand(), b) // neither source fails
	return b
}
