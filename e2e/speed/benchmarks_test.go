//go:build accept && linux

package speed

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsize"
)

// baseline is the commit that the benchmarks of core are compared with.
const baseline = "6deb596"

// allocated is how often they allocate at that commit. A slice has no time to build it.
var allocated = map[string]float64{"Do/read": 28, "Do/write": 132, "Judge/batch": 5, "Judge/certificate": 5, "Judge/token": 5}

// TestBenchmarks runs BenchmarkJudge and BenchmarkDo of the baseline and of this version in turns.
func TestBenchmarks(t *testing.T) {
	const target = "no more allocations than at " + baseline
	run := func(b harness.Bench) map[string]harness.Cost {
		costs := b.Run("BenchmarkDo", "10000x")
		maps.Copy(costs, b.Run("BenchmarkJudge", "300000x"))
		if len(costs) != len(allocated) {
			t.Fatalf("the benchmarks give %v", costs)
		}
		return costs
	}
	now := harness.Benchmarks(t, "", "core")
	if testsize.Short() {
		costs := now.Run("BenchmarkDo", "3000x") // BenchmarkJudge takes long to write its policies
		for _, name := range []string{"Do/read", "Do/write"} {
			if before, after := allocated[name], costs[name].Allocations; after == 0 || after > before {
				t.Errorf("%s allocates %v times, and did %v times", name, after, before)
			}
		}
		harness.Report(t, target, "a read allocates %v times and did %v times", costs["Do/read"].Allocations, allocated["Do/read"])
		return
	}
	var turns [2][]map[string]harness.Cost
	programs := [2]harness.Bench{harness.Benchmarks(t, baseline, "core"), now}
	for round := range 7 {
		for i, program := range programs {
			turns[i] = append(turns[i], run(program))
		}
		t.Logf("round %d of 7", round+1)
	}
	var figures []string
	met := true
	for _, name := range slices.Sorted(maps.Keys(allocated)) {
		before, after := median(turns[0], name), median(turns[1], name)
		met = met && after.Allocations <= before.Allocations
		figures = append(figures, fmt.Sprintf("%s %.1f -> %.1f us, %.0f -> %.0f allocations, %.0f -> %.0f bytes", name,
			before.Nanoseconds/1000, after.Nanoseconds/1000, before.Allocations, after.Allocations, before.Bytes, after.Bytes))
	}
	harness.Judge(t, met, target, "%s", strings.Join(figures, "; "))
}

func median(turns []map[string]harness.Cost, name string) harness.Cost {
	var ns, bytes, allocations []float64
	for _, costs := range turns {
		c := costs[name]
		ns, bytes, allocations = append(ns, c.Nanoseconds), append(bytes, c.Bytes), append(allocations, c.Allocations)
	}
	return harness.Cost{Nanoseconds: load.Median(ns), Bytes: load.Median(bytes), Allocations: load.Median(allocations)}
}
