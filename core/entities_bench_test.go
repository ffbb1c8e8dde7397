package core_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

func heap() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// A big installation: 100,000 entities in 1,000 groups of 1,000 members each, and 100 policies.
func BenchmarkManyEntities(b *testing.B) {
	s := scenario.NewWithPeople(b)
	for i := range 100 {
		s.Policy(fmt.Sprintf("p%d", i), fmt.Sprintf(`path "secret/data/p%d/*" { capabilities = ["read"] } path "secret/metadata/p%d/*" { capabilities = ["list"] }`, i, i))
	}
	before := heap()
	ids, err := s.Core.Settle("auth/staff", 100_000)
	if err != nil {
		b.Fatal(err)
	}
	each := float64(heap()-before) / 100_000
	for i := range 1000 {
		members := make([]string, 1000)
		for j := range members {
			members[j] = ids[rand.IntN(len(ids))]
		}
		s.Op(engine.Write, "identity/group", fmt.Sprintf(`{"name": "group%d", "policies": "p%d", "member_entity_ids": %q}`, i, i%100, strings.Join(members, ",")))
	}
	some := func() string { return fmt.Sprintf(`{"name": "user%d", "metadata": "team=a"}`, rand.IntN(len(ids))) }

	began := time.Now()
	s.Login("staff", some())
	first := time.Since(began)

	b.Run("login", func(b *testing.B) {
		for b.Loop() {
			s.Login("staff", some())
		}
		b.ReportMetric(each, "bytes/entity")
		b.ReportMetric(first.Seconds()*1000, "ms-first")
	})
	tokens := make([]string, 1000)
	for i := range tokens {
		tokens[i], _ = s.Login("staff", some())
	}
	look := func(token string) {
		r := s.Request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest))
		r.Certificate, r.Token = nil, token
		if _, err := s.Do(r); err != nil {
			b.Fatal(err)
		}
	}
	b.Run("call", func(b *testing.B) {
		for b.Loop() {
			look(tokens[0])
		}
	})
	b.Run("call-after-change-of-a-group", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			if i%len(tokens) == 0 {
				b.StopTimer()
				s.Op(engine.Write, "identity/group/name/group1", fmt.Sprintf(`{"metadata": "n=%d"}`, i))
				b.StartTimer()
			}
			look(tokens[i%len(tokens)])
		}
	})
	b.Run("change-of-a-group", func(b *testing.B) {
		for i := 0; b.Loop(); i++ {
			s.Op(engine.Write, "identity/group/name/group1", fmt.Sprintf(`{"metadata": "n=%d"}`, i))
		}
	})
}
