//go:build linux

package node

import (
	"runtime/debug"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// Nothing told Go how much memory its container has, so a heap could be twice what was in use.
func TestHeapFitsIntoItsContainer(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	if err := limitMemory(memlimit.Limit(1000 << 20)); err != nil {
		t.Fatal(err)
	}
	if got := debug.SetMemoryLimit(-1); got != 900<<20 {
		t.Errorf("with 1000 MiB Go takes up to %d MiB", got>>20)
	}
}

func TestLargeHeapsGrowNoFasterThanUsual(t *testing.T) {
	t.Parallel()
	for live, want := range map[uint64]int{0: 1600, 8 << 20: 800, 15 << 20: 400, 40 << 20: 100, 500 << 20: 100, 1 << 40: 50} {
		if got := collectAt(live); got != want {
			t.Errorf("a heap of %d bytes grows by %d%%, want %d%%", live, got, want)
		}
	}
}

func TestMemoryIsReturnedOnlyWhenQuietAndWorthIt(t *testing.T) {
	t.Parallel()
	const mib = 1 << 20
	for name, c := range map[string]struct {
		allocated, live, held uint64
		want                  bool
	}{
		"after a load":           {mib, 100 * mib, 190 * mib, true},
		"during a load":          {50 * mib, 100 * mib, 190 * mib, false},
		"a small idle node":      {mib, 5 * mib, 12 * mib, false},
		"little of a large heap": {mib, 1000 * mib, 1100 * mib, false},
	} {
		if got := worthReturning(c.allocated, c.live, c.held); got != c.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}
