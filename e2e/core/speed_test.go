//go:build accept && linux

package core

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsize"
)

// undivided is the last commit in which core was one package.
const undivided = "b80e6fc"

// allocated is how often calls allocate memory in undivided core. This does not depend on the
// machine, so the slices of CI compare it alone.
var allocated = map[string]float64{"Do/read": 26, "Do/write": 123, "Judge/batch": 5, "Judge/certificate": 5, "Judge/token": 5}

// TestCost compares what calls cost with what they did before core was divided, old and new in
// turns.
func TestCost(t *testing.T) {
	now := harness.Benchmarks(t, "", "core")
	if testsize.Short() {
		costs := now.Run("BenchmarkDo", "3000x")
		maps.Copy(costs, now.Run("BenchmarkJudge", "30000x")) // or what is made once would count
		for name, before := range allocated {
			if after, ok := costs[name]; !ok || after.Allocations > before*1.1+1 {
				t.Errorf("%s allocates %v times, and did %v times", name, after.Allocations, before)
			}
		}
		harness.Report(t, "as often as undivided core, and a tenth more at most", "a read allocates %v times, a write %v times, a judgement %v times", costs["Do/read"].Allocations, costs["Do/write"].Allocations, costs["Judge/token"].Allocations)
		return
	}
	programs := [2]harness.Bench{harness.Benchmarks(t, undivided, "core"), now}
	costs := [2]map[string][]float64{{}, {}}
	// Calls as a whole write to disk, and vary most.
	for _, which := range slices.Concat(slices.Repeat([]string{"BenchmarkJudge"}, 11), slices.Repeat([]string{"BenchmarkDo"}, 41)) {
		for i, program := range programs {
			for name, cost := range program.Run(which, "200ms") {
				costs[i][name] = append(costs[i][name], cost.Nanoseconds)
			}
		}
	}
	serve(t, costs)
	var figures []string
	worst := 0.0
	for name, now := range costs[1] {
		ratios := make([]float64, len(now)) // of neighbours in time: the machine is faster at one time than at another
		for i, before := range costs[0][name] {
			ratios[i] = now[i] / before
		}
		ratio := load.Median(ratios)
		worst = max(worst, ratio)
		figures = append(figures, fmt.Sprintf("%s %.2f", name, ratio))
	}
	slices.Sort(figures)
	harness.Judge(t, worst <= 1.03, "<= 1.03", "cost beside that of undivided core: %s", strings.Join(figures, ", "))
}

// serve adds the CPU time that servers take for reads and writes.
func serve(t *testing.T, costs [2]map[string][]float64) {
	var clusters [2]*harness.Cluster
	var kvs [2]*client.KV
	for i, b := range []harness.Build{{Commit: undivided}, {}} {
		clusters[i] = harness.Start(t, harness.Options{Build: b})
		kvs[i] = clusters[i].Client().KV("")
	}
	value := client.Bytes(make([]byte, 256))
	for range 11 {
		for i, c := range clusters {
			var pids []int
			for _, n := range c.Nodes {
				pids = append(pids, n.PID())
			}
			path := func(worker int) string { return "speed/" + strconv.Itoa(worker) }
			write := load.Measure(t, pids, 64, 2*time.Second, func(ctx context.Context, w int) error { _, err := kvs[i].Put(ctx, path(w), value); return err })
			read := load.Measure(t, pids, 64, 2*time.Second, func(ctx context.Context, w int) error { _, err := kvs[i].Get(ctx, path(w)); return err })
			costs[i]["server-write"] = append(costs[i]["server-write"], write.CPU)
			costs[i]["server-read"] = append(costs[i]["server-read"], read.CPU)
		}
	}
}
