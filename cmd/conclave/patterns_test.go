package main

import (
	"testing"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// This package links the whole product. An invalid pattern would otherwise panic at its first use.
func TestEveryPatternCompiles(t *testing.T) {
	t.Parallel()
	if err := lazyregexp.Check(); err != nil {
		t.Error(err)
	}
}
