//go:build linux

package harness

import (
	"fmt"
	"os"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsize"
)

// Report hands a result to the acceptance script that has started the test: what was measured, and
// what was aimed at.
func Report(t testing.TB, target, figure string, args ...any) {
	t.Helper()
	line := fmt.Sprintf(figure, args...) + "; target: " + target
	t.Log(line)
	if path := os.Getenv("CONCLAVE_REPORT"); path != "" {
		if err := os.WriteFile(path, []byte(line), 0o600); err != nil {
			t.Error(err)
		}
	}
}

// Judge is Report for timings: a full run that has missed its target is reported as FAIL. A slice
// runs on slow machines, so its timings are not judged.
func Judge(t testing.TB, met bool, target, figure string, args ...any) {
	t.Helper()
	switch {
	case testsize.Short():
		figure = "a slice, whose timings are not judged: " + figure
	case !met:
		figure = "FAIL\t" + figure
	}
	Report(t, target, figure, args...)
}

// NeedsCI skips a test that lacks something here. In CI nothing may be lacking.
func NeedsCI(t testing.TB, missing string) {
	t.Helper()
	if os.Getenv("CI") != "" {
		t.Fatal(missing)
	}
	t.Skip(missing)
}
