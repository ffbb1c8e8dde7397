package core_test

import (
	"runtime"
	"runtime/debug"
	"slices"
	"sync"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

// Allocations are the part of a request's cost that does not depend on the machine. The counts
// include building the request. The test is not parallel, because it counts for the whole process.
func TestAllocationsOfARequest(t *testing.T) {
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		t.Skip("needs a build without the race detector, which adds allocations")
	}
	s := scenario.New(t).Unseal()
	value := make([]byte, 256)
	s.Policy("app", `path "secret/data/app/*" { capabilities = ["read"] }`)
	authorize := func(caller *scenario.Stage) func() {
		r := caller.Request(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
		var j core.Judgement
		return func() {
			if err := s.Core.Judge(t.Context(), &j, r, s.Node.Clock); err != nil {
				t.Fatal(err)
			}
		}
	}
	withToken := func(kind string) *scenario.Stage {
		return s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, Type: kind}).Token)
	}
	for _, c := range []struct {
		name string
		most float64
		run  func()
	}{
		{"a write", 140, func() { s.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", string(value))) }},
		{"a read", 28, func() { s.Must(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"}) }},
		{"authorizing a token", 5, authorize(withToken(""))},
		{"authorizing a batch token", 5, authorize(withToken("batch"))},
		{"authorizing a certificate", 5, authorize(s)},
	} {
		got := testing.AllocsPerRun(200, c.run)
		t.Logf("%s allocates %v times", c.name, got)
		if got > c.most {
			t.Errorf("%s allocates %v times, want at most %v", c.name, got, c.most)
		}
	}
}

// The test is not parallel, because it measures the heap of the whole process.
func TestMemoryOfAToken(t *testing.T) {
	s := scenario.New(t).Unseal()
	s.Policy("service", `path "secret/data/service/*" { capabilities = ["read"] }`)
	const tokens = 10_000
	before := liveHeap()
	serviceTokens(s, tokens, 3600)
	if each := (liveHeap() - before) / tokens; each > 1536 {
		t.Errorf("a token takes %d bytes, want at most 1,536", each)
	}
}

func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// serviceTokens creates tokens with typical metadata. The count is a multiple of 200.
func serviceTokens(s *scenario.Stage, count int, ttl uint64) {
	in := &conclavev1.CreateTokenRequest{
		Policies: []string{"service"}, DisplayName: "billing-7d4f9c", TtlSeconds: ttl, Meta: map[string]string{"role": "billing", "node": "k8s-worker-17"},
	}
	var wg sync.WaitGroup
	for range 200 {
		wg.Go(func() {
			for range count / 200 {
				s.Token(in)
			}
		})
	}
	wg.Wait()
}
