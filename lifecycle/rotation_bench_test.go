//go:build linux

package lifecycle_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

// What a write pays for policies. Writes to a namespace with policies and to one without take
// turns, and their medians count, as each waits for the disk.
// The target is a difference of 3,000 ns with 100 policies.
func BenchmarkWriteUnderPolicy(b *testing.B) {
	b.Setenv("TMPDIR", "/dev/shm") // for the audit log: a disk varies by more than is to be measured
	s := scenario.New(b).Unseal()
	both := [2]*scenario.Stage{s.NewNamespace("ruled"), s.NewNamespace("plain")}
	for i := range 100 {
		both[0].Op(engine.Write, fmt.Sprint("sys/rotation/policies/p", i), `{"path": "secret/*", "max_age": "90d", "rotator": "generate"}`)
	}
	var took [2][]time.Duration
	for round := 0; b.Loop(); round++ {
		for turn := range 2 {
			i, began := (turn+round)%2, time.Now()
			both[i].Must(engine.Write, "secret/data/db", scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
			took[i] = append(took[i], time.Since(began))
		}
	}
	median := func(all []time.Duration) time.Duration { return slices.Sorted(slices.Values(all))[len(all)/2] }
	b.ReportMetric(float64(median(took[0])-median(took[1])), "ns/policies")
}
