//go:build accept && linux

package suite

import (
	"fmt"
	"os/exec"
	"regexp"
	"strconv"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Every command pays for the package variables of the whole binary.
func TestCommandsAllocateLittleAtTheirStart(t *testing.T) {
	t.Parallel()
	const limit = 4_560_000
	c := command(t, harness.Binary(t, harness.Build{}), "version")
	c.Env = append(c.Env, "GODEBUG=inittrace=1,gctrace=1", "GOGC=", "GOMAXPROCS=1") // each processor reserves heap
	trace, err := c.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, trace)
	}
	total := 0
	for _, m := range regexp.MustCompile(`, (\d+) bytes,`).FindAllSubmatch(trace, -1) {
		n, _ := strconv.Atoi(string(m[1]))
		total += n
	}
	if total == 0 || total > limit {
		t.Errorf("packages allocate %d bytes before main, want at most %d; use internal/lazyregexp or sync.OnceValue\n%s", total, limit, trace)
	}
	if regexp.MustCompile(`gc 1 @`).Match(trace) {
		t.Errorf("the command collects garbage; see cmd/conclave/internal/collector\n%s", trace)
	}
}

func TestCostOfACommandsStart(t *testing.T) {
	testsize.Bench(t)
	commands := [2][]string{
		{harness.Binary(t, harness.Build{}), "version"},
		{harness.Binary(t, harness.Build{Commit: harness.NewestRelease}), "version"},
	}
	now, before := startTimes(t, commands)
	harness.Figure(t, fmt.Sprintf("user and system CPU of `conclave version` with an empty environment; both binaries in turns, medians of %d runs each after %d to warm up", turns, warmup),
		"at most 1.05", "CPU against the newest release: %.2f (%.1f ms against %.1f ms)", now/before, now, before)
}

const warmup, turns = 10, 301

// startTimes runs two commands in turns, and returns their median CPU times in milliseconds.
func startTimes(t *testing.T, commands [2][]string) (first, second float64) {
	var milliseconds [2][]float64
	for range warmup + turns {
		for i, args := range commands {
			c := exec.CommandContext(t.Context(), args[0], args[1:]...)
			c.Env = []string{} // without GOGC and the like
			if out, err := c.CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			milliseconds[i] = append(milliseconds[i], (c.ProcessState.UserTime()+c.ProcessState.SystemTime()).Seconds()*1000)
		}
	}
	return load.Median(milliseconds[0][warmup:]), load.Median(milliseconds[1][warmup:])
}
