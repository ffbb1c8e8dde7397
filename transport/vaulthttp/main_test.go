package vaulthttp_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestMain(m *testing.M) {
	userpass.Weaken()
	testsize.HeavyPackage(m)
}
