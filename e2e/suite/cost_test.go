//go:build accept && linux

package suite

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// cloneEnvironment lacks the settings of the make that runs this test, which must not reach a
// clone's own.
func cloneEnvironment() []string {
	return slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return slices.Contains([]string{"GOFLAGS", "GOROOT", "CGO_ENABLED", "MAKEFLAGS", "MAKELEVEL", "T", "RUN", testsize.Variable}, name)
	})
}

// cpuSeconds runs commands in a fresh clone of a commit, with a build cache that is empty at first.
func cpuSeconds(t *testing.T, commit string, commands ...string) (seconds []float64) {
	dir := t.TempDir()
	env := append(cloneEnvironment(), "GOCACHE="+t.TempDir(), "GOBIN="+t.TempDir(), "ORIGIN="+harness.Root(), "COMMIT="+commit)
	for i, line := range append([]string{`git clone -q "$ORIGIN" . && git checkout -q "$COMMIT" && go mod download`}, commands...) {
		c := command(t, "sh", "-c", line)
		c.Dir, c.Env = dir, env
		out, err := c.CombinedOutput()
		switch {
		case err == nil:
		case commit != "HEAD" && strings.Contains(string(out), " passed, "):
			t.Logf("%s at %s: some of its tests failed", line, commit)
		default:
			t.Fatalf("%s at %s: %v\n%s", line, commit, err, out)
		}
		if i > 0 {
			seconds = append(seconds, (c.ProcessState.UserTime() + c.ProcessState.SystemTime()).Seconds())
		}
	}
	return seconds
}

func TestCostOfTheTests(t *testing.T) {
	testsize.Bench(t)
	// The edit changes every program that links the package, which a comment would not.
	const edit = `echo 'package rotation; import "os"; func init() { if os.Getenv("EDITED") == "1" { panic("edited") } }' >lifecycle/rotation/edit.go`
	commands := []string{"make build", "make test", edit, "make test"}
	before, now := cpuSeconds(t, harness.NewestRelease, commands...), cpuSeconds(t, "HEAD", commands...)
	const method = "User and system time of a command and its child processes, in fresh clones of HEAD and of the newest release, with an empty build cache and all modules downloaded."
	report := func(what string, i int) {
		harness.Figure(t, method, "at most 1", "%s: %.0f s, against %.0f s: %.2f", what, now[i], before[i], now[i]/before[i])
	}
	report("make build", 0)
	report("make test after make build", 1)
	report("make test after an edit in lifecycle/rotation", 3)
}
