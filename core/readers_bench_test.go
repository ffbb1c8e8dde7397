package core_test

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

// What a read pays for the record of readers. Reads with and without it take turns, and chance
// decides who begins: in a fixed order, two equal reads differ by some 200 ns. The figures are
// medians, since one stall of the audit log's disk adds more to a sum than all that is to be
// measured.
// The target is 2% of a read.
func BenchmarkReaders(b *testing.B) {
	s := scenario.New(b).Unseal()
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", string(make([]byte, 256))))
	reveals := s.Core.Reveals()
	credentials := [2]*engine.Credential{*reveals, nil}
	const turn = 50
	var with, without, more []time.Duration
	for b.Loop() {
		var took [2]time.Duration
		first := rand.N(2)
		for _, i := range []int{first, 1 - first, 1 - first, first} {
			*reveals = credentials[i]
			began := time.Now()
			for range turn {
				s.Must(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
			}
			took[i] += time.Since(began)
		}
		with, without, more = append(with, took[0]), append(without, took[1]), append(more, took[0]-took[1])
	}
	each := func(rounds []time.Duration) float64 {
		slices.Sort(rounds)
		return float64(rounds[len(rounds)/2].Nanoseconds()) / (2 * turn)
	}
	b.ReportMetric(each(with), "ns/read")
	b.ReportMetric(each(without), "ns/read-without")
	b.ReportMetric(each(more), "ns/readers")
}
