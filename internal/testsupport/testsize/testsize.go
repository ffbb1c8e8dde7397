// Package testsize lets one test serve as a short check on every commit and as a full-size run.
// Tests are short unless `make soak` or `make bench` runs them.
package testsize

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"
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

// LightVariable is the environment variable with which make test skips the heavy tests.
const LightVariable = "CONCLAVE_TEST_LIGHT"

// Heavy marks a package test that starts several nodes or a browser. make test leaves it to make
// accept, which runs fewer tests at once. The call must be the first line of the test function,
// where tools/checks looks for it.
func Heavy(t testing.TB) {
	t.Helper()
	if os.Getenv(LightVariable) != "" {
		t.Skip(HeavyReason)
	}
}

// HeavyReason is the message with which Heavy skips a test.
const HeavyReason = "runs in make accept: it starts several nodes or a browser"

// Deadline returns a promised time bound at full size. A short test shares its machine with other
// tests, so it gets half a minute more.
func Deadline(bound time.Duration) time.Duration {
	if Short() {
		return bound + 30*time.Second
	}
	return bound
}

// Seed returns the seed of a random test: a fixed one when short, and a new one at full size. The
// variable SEED repeats a run.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := uint64(Rounds(rand.IntN(1e9), 1))
	if text := os.Getenv("SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatalf("SEED must be a number: %v", err)
		}
	}
	t.Logf("SEED=%d repeats this run", seed)
	return seed
}
