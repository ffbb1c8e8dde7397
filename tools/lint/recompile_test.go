package lint

import (
	"os/exec"
	"strings"
	"testing"
)

// If a directory has tests inside its package, and external tests that start a node, Go compiles
// every package between the two again for that test binary.
func TestTestsRecompileFewPackages(t *testing.T) {
	t.Parallel()
	const most = 3
	// Only a package that is compiled again for a test has ForTest.
	list := exec.CommandContext(t.Context(), "go", "list", "-test", "-deps", "-tags=accept,faults", "-f", "{{if .ForTest}}{{.ForTest}} {{.ImportPath}}{{end}}", "./...")
	list.Dir = root(t)
	out, err := list.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	recompiled := map[string]int{}
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		if tested, compiled := fields[0], fields[1]; strings.TrimSuffix(compiled, "_test") != tested {
			recompiled[strings.TrimPrefix(tested, module)]++
		}
	}
	if recompiled["core"] <= most {
		t.Error("core is no longer an exception, or this test no longer finds recompiled packages")
	}
	for dir, count := range recompiled {
		if count > most && dir != "core" {
			t.Errorf("the tests of %s compile %d other packages again; move its external tests, see docs/internals/testing.md#where-tests-are", dir, count)
		}
	}
}
