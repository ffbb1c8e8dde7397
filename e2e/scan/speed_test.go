//go:build accept && linux

package scan

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func cpuOf(o outcome) time.Duration  { return o.cpu }
func wallOf(o outcome) time.Duration { return o.wall }

func median(runs []outcome, by func(outcome) time.Duration) outcome {
	slices.SortFunc(runs, func(a, b outcome) int { return cmp.Compare(by(a), by(b)) })
	return runs[len(runs)/2]
}

// measure is expect with the true peak memory, if GNU time is installed.
func measure(t *testing.T, code int, dir string, command ...string) outcome {
	t.Helper()
	if _, err := exec.LookPath("time"); err != nil {
		return expect(t, code, dir, command...)
	}
	o := expect(t, code, dir, append([]string{"time", "-f", "%M"}, command...)...)
	words := strings.Fields(o.stderr)
	peak, err := strconv.ParseInt(words[len(words)-1], 10, 64)
	if err != nil {
		t.Fatal(err)
	}
	o.peakMiB = peak >> 10
	return o
}

func TestSpeedupOnTwoCores(t *testing.T) {
	testsize.Bench(t)
	conclave, tree := harness.Binary(t, harness.Build{}), dependencies(t)
	var one, two []outcome
	for range 5 {
		one = append(one, expect(t, 3, tree, "env", "GOMAXPROCS=1", conclave, "scan"))
		two = append(two, expect(t, 3, tree, "env", "GOMAXPROCS=2", conclave, "scan"))
	}
	a, b := median(one, wallOf).wall, median(two, wallOf).wall
	harness.Figure(t, "median elapsed time of five scans of ten dependencies, with GOMAXPROCS 1 and 2", "none",
		"%.2f times (%.2f s and %.2f s)", a.Seconds()/b.Seconds(), a.Seconds(), b.Seconds())
}

// history returns a repository in which each commit changes one of 200 files of 8 KiB.
func history(t *testing.T, commits int) string {
	source, err := os.ReadFile(filepath.Join(harness.Root(), "scan", "git.go"))
	if err != nil {
		t.Fatal(err)
	}
	var stream strings.Builder
	for i := range commits {
		content := fmt.Sprintf("%.8192s\n// revision %d\n", source, i)
		fmt.Fprintf(&stream, "commit refs/heads/main\ncommitter test <test@example.com> %d +0000\ndata 6\nchange\n", 1_700_000_000+i)
		fmt.Fprintf(&stream, "M 100644 inline dir%d/file%d.go\ndata %d\n%s\n", i%20, i%200, len(content), content)
	}
	repo := newRepository(t)
	write(t, filepath.Join(repo, ".git", "stream"), stream.String())
	expect(t, 0, repo, "sh", "-c", "git fast-import --quiet < .git/stream")
	return repo
}

func TestLongHistory(t *testing.T) {
	testsize.Bench(t)
	conclave, short, long := harness.Binary(t, harness.Build{}), history(t, 1000), history(t, 10_000)
	var shortRuns, longRuns []outcome
	for range 3 {
		shortRuns = append(shortRuns, measure(t, 0, short, conclave, "scan", "--git"))
		longRuns = append(longRuns, measure(t, 0, long, conclave, "scan", "--git"))
	}
	a, b := median(shortRuns, cpuOf), median(longRuns, cpuOf)
	harness.Figure(t, "median CPU time of three scans, including git, of 1,000 and 10,000 commits that each change an 8 KiB file", "at most 12 times",
		"%.1f times (%.2f and %.2f CPU s; peak %d MiB)", b.cpu.Seconds()/a.cpu.Seconds(), a.cpu.Seconds(), b.cpu.Seconds(), b.peakMiB)
}

func TestHookLatency(t *testing.T) {
	testsize.Bench(t)
	repo := history(t, 200)
	write(t, filepath.Join(repo, ".env"), newSetting())
	expect(t, 0, repo, "sh", "-c", `git reset -q --hard && "$0" scan install-hook && for f in dir1/*; do echo >> $f; done && git add .`, harness.Binary(t, harness.Build{}))
	var runs []outcome
	for range 11 {
		runs = append(runs, expect(t, 1, repo, "git", "commit", "-m", "leak"))
	}
	harness.Figure(t, "median of 11 runs of a rejected git commit with 11 staged files, one of which has a password", "200 ms",
		"%d ms elapsed, %d ms of CPU time", median(runs, wallOf).wall.Milliseconds(), median(runs, cpuOf).cpu.Milliseconds())
}
