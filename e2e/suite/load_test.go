//go:build accept && linux

package suite

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// occupyCore starts a process that keeps one core busy until the test ends.
func occupyCore(t *testing.T) {
	c := command(t, "sh", "-c", "while :; do :; done")
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Wait() }) // the end of the test kills it
}

func TestMakeTestUnderLoad(t *testing.T) {
	testsize.Stress(t)
	occupyCore(t)
	for run := 1; run <= 5; run++ {
		c := command(t, "make", "test", "LEVEL=unit", "T=", "RUN=")
		c.Env = append(c.Env, "GOFLAGS="+os.Getenv("GOFLAGS")+" -count=1")
		if out, err := c.CombinedOutput(); err != nil {
			t.Errorf("make test, run %d: %v\n%s", run, err, out)
		}
	}
}

// flakyTests returns the names in e2e/flaky.tsv by directory.
func flakyTests(t *testing.T) map[string][]string {
	text, err := os.ReadFile(filepath.Join(harness.Root(), "e2e", "flaky.tsv"))
	if err != nil {
		t.Fatal(err)
	}
	names := map[string][]string{}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		test, cause, _ := strings.Cut(strings.TrimSpace(line), "\t")
		dir, name, _ := strings.Cut(test, ".")
		if name == "" || cause == "" {
			t.Fatalf("e2e/flaky.tsv: %q needs DIRECTORY.NAME, a tab and a cause", line)
		}
		names[dir] = append(names[dir], name)
	}
	return names
}

func TestFlakyTestsExist(t *testing.T) {
	for dir, names := range flakyTests(t) {
		for _, name := range names {
			if !harness.HasTest(dir, name) {
				t.Errorf("e2e/flaky.tsv lists %s.%s, which does not exist; give it the test's new name", dir, name)
			}
		}
	}
}

func TestFlakyTestsUnderLoad(t *testing.T) {
	testsize.Stress(t)
	const times = 10
	occupyCore(t)
	tests := flakyTests(t)
	var packages errgroup.Group
	packages.SetLimit(3)
	for _, dir := range slices.Sorted(maps.Keys(tests)) {
		packages.Go(func() error {
			var patterns []string
			for _, name := range tests[dir] {
				patterns = append(patterns, "^"+strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^")+"$")
			}
			var env []string
			if dir == "e2e/traps" { // its tests have no short form
				env = []string{testsize.Variable + "=" + string(testsize.LevelSoak)}
			}
			passed := goTest(t, env, "-tags=accept,faults", "-count="+strconv.Itoa(times), "-run="+strings.Join(patterns, "|"), "./"+dir)
			for _, name := range tests[dir] {
				if passed[name] != times {
					t.Errorf("%s.%s passed %d of %d times", dir, name, passed[name], times)
				}
			}
			t.Log("finished", dir)
			return nil
		})
	}
	_ = packages.Wait() // the functions report to t
}
