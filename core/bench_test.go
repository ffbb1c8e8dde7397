package core_test

import (
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// What core adds to a call, with a real audit log and without network or Raft.
func BenchmarkDo(b *testing.B) {
	s := scenario.New(b).Unseal()
	value := make([]byte, 256)
	s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", string(value)))
	b.Run("read", func(b *testing.B) {
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			for pb.Next() {
				s.Must(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
			}
		})
	})
	b.Run("write", func(b *testing.B) {
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			path := "app/" + state.NewID()
			for pb.Next() {
				s.Must(engine.Write, "secret/data/"+path, scenario.Put(path, string(value)))
			}
		})
	})
}

// Who calls and whether they may, for an identity with 100 of 10,000 policies. The promise is 5
// microseconds and 5 allocations.
func BenchmarkJudge(b *testing.B) {
	s := scenario.New(b).Unseal()
	var own []string
	for i := range 10_000 {
		name := fmt.Sprintf("p%d", i)
		s.Policy(name, fmt.Sprintf(`path "secret/data/team%d/*" { capabilities = ["read", "update"] }
path "secret/data/+/shared%d" { capabilities = ["read"] }`, i, i))
		if i%100 == 0 {
			own = append(own, name)
		}
	}
	token := s.Token(&conclavev1.CreateTokenRequest{Policies: own})
	batch := s.Token(&conclavev1.CreateTokenRequest{Policies: own, Type: "batch"})
	for name, caller := range map[string]*scenario.Stage{"token": s.By(token.Token), "batch": s.By(batch.Token), "certificate": s} {
		b.Run(name, func(b *testing.B) {
			r := caller.Request(engine.Read, "secret/data/team4200/db", &conclavev1.GetRequest{Path: "team4200/db"})
			b.ReportAllocs()
			var j core.Judgement
			for b.Loop() {
				if err := s.Core.Judge(b.Context(), &j, r, s.Node.Clock); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}

// What a token costs in memory, and how long others wait to write while 100,000 of them expire at
// once. There are a million tokens at full size.
// The targets are 1,536 bytes of live heap for a token, and 200 ms for the longest write.
func BenchmarkTokens(b *testing.B) {
	const expiring = 100_000
	tokens := testsize.Rounds(1_000_000, expiring)
	s := scenario.New(b).Unseal()
	s.Policy("service", `path "secret/data/service/*" { capabilities = ["read"] }`)
	for b.Loop() {
		empty := liveHeap()
		serviceTokens(s, tokens-expiring, 24*3600)
		serviceTokens(s, expiring, 3600)
		b.ReportMetric(float64(liveHeap()-empty)/float64(tokens), "B/token")

		s.Node.Clock = s.Node.Clock.Add(time.Hour)
		before, began := uint64(s.Node.FSM.State().Len()), time.Now()
		stop := s.RunJobs()
		var longest time.Duration
		for left := before; left > before-expiring+100; left = uint64(s.Node.FSM.State().Len()) {
			at := time.Now()
			s.Must(engine.Write, "secret/data/x", scenario.Put("x", "v"))
			longest = max(longest, time.Since(at))
		}
		b.ReportMetric(float64(longest.Milliseconds()), "ms-longest-write")
		b.ReportMetric(time.Since(began).Seconds(), "s-until-gone")
		stop()
	}
}
