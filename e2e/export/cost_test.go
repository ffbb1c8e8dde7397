//go:build accept && linux

package export

import (
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestCostOfAnExport(t *testing.T) {
	testsize.Bench(t)
	c, stored := harness.Start(t, harness.Options{Nodes: 1}), 0
	var medians []float64
	for _, n := range []int{10_000, 100_000} {
		fill(t, c.Client(), "secret", stored, n)
		file, seconds := save(t, c), make([]float64, 3)
		for i := range seconds {
			r := must(export(t, file, c.Shares))
			if got := strings.Count(r.text, `"data/bulk/`); got != n {
				t.Fatalf("exported %d of %d secrets", got, n)
			}
			seconds[i] = r.cpu.Seconds()
		}
		slices.Sort(seconds)
		stored, medians = n, append(medians, seconds[1])
	}
	harness.Figure(t, "user and system CPU time of the command for secrets of 200 bytes, median of three runs", "at most 11 times",
		"%.1f times: %.2f s for 10,000 secrets, and %.2f s for 100,000", medians[1]/medians[0], medians[0], medians[1])
}
