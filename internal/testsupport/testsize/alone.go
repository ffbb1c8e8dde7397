package testsize

import (
	"strings"
	"sync"
	"testing"
	"time"
)

// AloneVariable is set while a test runs alone at full size. The instrumented binary reads it.
const AloneVariable = "CONCLAVE_TEST_ALONE"

// Allowance extends the time bounds of a short test, which shares its machine with other tests.
const Allowance = 30 * time.Second

// declaredAlone has the names of the tests that have called Alone.
var declaredAlone sync.Map

// Alone replaces t.Parallel in a test or subtest that asserts or measures a time. The test is
// parallel only when it is short. At full size nothing runs beside it, because make soak runs one
// package at a time.
func Alone(t *testing.T) {
	declaredAlone.Store(t.Name(), true)
	if Short() {
		t.Parallel()
		return
	}
	t.Setenv(AloneVariable, "1")
}

// Deadline returns a promised time bound at full size, and adds Allowance in a short test. It fails
// a test that has not called Alone.
func Deadline(t testing.TB, bound time.Duration) time.Duration {
	t.Helper()
	topLevel, _, _ := strings.Cut(t.Name(), "/")
	if _, alone := declaredAlone.Load(topLevel); !alone {
		t.Errorf("%s asserts a time bound, so it must call testsize.Alone instead of t.Parallel", topLevel)
	}
	if Short() {
		return bound + Allowance
	}
	t.Setenv(AloneVariable, "1") // panics in a parallel subtest
	return bound
}
