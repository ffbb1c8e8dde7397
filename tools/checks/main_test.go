package main

import (
	"os"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// asProgram is the first argument with which the test binary stands in for this command.
const asProgram = "as-checks"

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == asProgram {
		os.Args = os.Args[1:]
		main()
		return
	}
	testsize.HeavyPackage(m)
}
