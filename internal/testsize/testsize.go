// Package testsize lets one test serve as a short check on every commit and as a full-size run.
// Tests are short unless `make soak` or `make bench` runs them.
package testsize

import (
	"os"
	"testing"
)

// Variable is the environment variable that selects the full size when it is not empty.
const Variable = "CONCLAVE_TEST_FULL"

// Short reports whether a test should use few rounds and fixed seeds.
func Short() bool { return os.Getenv(Variable) == "" }

// Rounds returns the number for the current size.
func Rounds(full, short int) int {
	if Short() {
		return short
	}
	return full
}

// FullOnly skips a test that has no short form, for a reason such as "it needs MinIO". The test
// must be marked soak or bench in e2e/promises.tsv, or CI fails.
func FullOnly(t testing.TB, reason string) {
	t.Helper()
	if Short() {
		t.Skipf("runs only in make soak or make bench: %s", reason)
	}
}
