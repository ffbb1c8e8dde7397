package replay

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestContinuationCarriesTheRoundsBefore(t *testing.T) {
	t.Parallel()
	q := &peerv1.ReplayQuery{Name: "app", Position: 7}
	p, err := resume(q, "")
	if err != nil {
		t.Fatal(err)
	}
	round := func(path string) *tally {
		one := newTally()
		one.denied.count(&audit.Record{Time: time.Now(), Identity: audit.Identity{Name: "ann"}}, []string{"app"}, path)
		one.unknown["why"], one.used[2] = 1, uint32(len(path))
		return one
	}
	p.Tally, p.Members = round("a").message(), map[string]*peerv1.ReplayResult{"n1.1": {}, "n2.1": {Rest: 99}}
	continuation, _ := continuationOf(p)
	again, err := resume(q, continuation)
	if err != nil || !proto.Equal(p, again) {
		t.Fatalf("got %v, %v", again, err)
	}
	sum := round("bb")
	sum.add(again.Tally)
	if got := sum.message(); got.Denied.Requests != 2 || len(got.Denied.Callers) != 1 || len(got.Denied.Callers[0].Examples) != 2 || got.Unknown["why"] != 2 || got.Used[2] != 3 {
		t.Errorf("the sum is %v", got)
	}
	q.Position++
	if _, err := resume(q, continuation); !fault.Is(err, fault.Conflict) {
		t.Errorf("after the policy has changed: %v", err)
	}
	p.Members["n2.1"].Rest = 0
	if continuation, _ := continuationOf(p); continuation != "" {
		t.Error("a complete replay goes on")
	}
}

// A node of 0.7.0 ignores the other policies, whose permissions must not then count as unused.
func TestAPartWithoutAPolicyDropsIt(t *testing.T) {
	t.Parallel()
	sum := newTally()
	sum.addOther("kept", 7).replayed = 1
	sum.addOther("ignored", 8)
	sum.add(&peerv1.ReplayTally{Others: map[string]*peerv1.ReplayTally{"kept": {Replayed: 2, Used: map[uint32]uint32{1: 4}}}})
	others := tallyOf(sum.message()).message().Others
	if want := (&peerv1.ReplayTally{Replayed: 3, Used: map[uint32]uint32{1: 4}, Position: 7}); len(others) != 1 || !proto.Equal(others["kept"], want) {
		t.Errorf("the sum has %v", others)
	}
}
