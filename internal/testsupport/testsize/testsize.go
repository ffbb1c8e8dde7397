// Package testsize lets a test declare the level at which it runs, and serve both as a short check
// and as a full-size run. docs/internals/testing.md describes the levels.
package testsize

import (
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
)

// Short reports whether a test should use few rounds and fixed seeds.
func Short() bool { return !current().FullSize() }

// Rounds returns the number for the current size.
func Rounds(full, short int) int {
	if Short() {
		return short
	}
	return full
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
