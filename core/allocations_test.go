package core_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
)

// Allocations are the part of a request's cost that does not depend on the machine. The counts
// include building the request. The test is not parallel, because it counts for the whole process.
func TestAllocationsOfARequest(t *testing.T) {
	s := setUp(t).unseal()
	value := make([]byte, 256)
	s.policy("app", `path "secret/data/app/*" { capabilities = ["read"] }`)
	authorize := func(caller *stage) func() {
		r := caller.request(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"})
		var j core.Judgement
		return func() {
			if err := s.core.Judge(t.Context(), &j, r, s.node.clock); err != nil {
				t.Fatal(err)
			}
		}
	}
	withToken := func(kind string) *stage {
		return s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, Type: kind}).Token)
	}
	for _, c := range []struct {
		name string
		most float64
		run  func()
	}{
		{"a write", 132, func() { s.must(engine.Write, "secret/data/app/db", put("app/db", string(value))) }},
		{"a read", 28, func() { s.must(engine.Read, "secret/data/app/db", &conclavev1.GetRequest{Path: "app/db"}) }},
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
