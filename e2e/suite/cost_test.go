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

// cpuSeconds runs commands in a fresh clone of a commit, with a build cache that is empty at first.
func cpuSeconds(t *testing.T, commit string, commands ...string) (seconds []float64) {
	dir := t.TempDir()
	// The settings of the make that runs this test must not reach the clone's own.
	env := slices.DeleteFunc(os.Environ(), func(v string) bool {
		name, _, _ := strings.Cut(v, "=")
		return slices.Contains([]string{"GOFLAGS", "CGO_ENABLED", "MAKEFLAGS", "MAKELEVEL", "T", "RUN", testsize.Variable}, name)
	})
	env = append(env, "GOCACHE="+t.TempDir(), "GOBIN="+t.TempDir(), "ORIGIN="+harness.Root(), "COMMIT="+commit)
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

func report(t *testing.T, what, baseline, target string, now, before float64) {
	method := "User and system time of a command and its child processes, in fresh clones of HEAD and of " + baseline + ", with an empty build cache and all modules downloaded."
	harness.Figure(t, method, target, "%s: %.0f s, against %.0f s: %.2f", what, now, before, now/before)
}

// make dev is make build and a start of the cluster, which does not end and is the same in both.
func TestCostOfTheFirstBuild(t *testing.T) {
	testsize.Bench(t)
	before, now := cpuSeconds(t, "36c3223b", "go install ./cmd/conclave"), cpuSeconds(t, "HEAD", "make build")
	report(t, "the README's first command", "0.3.0", "at most 0.75", now[0], before[0])
}

func TestCostOfTheTests(t *testing.T) {
	testsize.Bench(t)
	// The edit changes every program that links the package, which a comment would not.
	const edit = `echo 'package rotation; import "os"; func init() { if os.Getenv("EDITED") == "1" { panic("edited") } }' >lifecycle/rotation/edit.go`
	commands := []string{"make build", "make test", edit, "make test"}
	before, now := cpuSeconds(t, "1f66a7ac", commands...), cpuSeconds(t, "HEAD", commands...)
	report(t, "make test after make build", "0.6.0", "at most 0.5", now[1], before[1])
	report(t, "make test after an edit in lifecycle/rotation", "0.6.0", "at most 0.3", now[3], before[3])
}
