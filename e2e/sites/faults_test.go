//go:build accept && linux

package sites

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// fault is something that happens to a site, and lasts until bed.restore.
type fault struct {
	name string
	do   func(b *bed, s *wan.Site)
	// isolates says that the site cannot reach a majority while it lasts.
	isolates bool
}

var losses = []fault{
	{name: "is killed", do: (*bed).kill},
	{name: "falls silent", isolates: true, do: func(b *bed, s *wan.Site) { b.Isolate(s) }},
	{name: "loses power", do: func(b *bed, s *wan.Site) {
		b.Isolate(s)
		b.kill(s)
	}},
}

var cuts = slices.Concat(
	[]fault{
		{name: "cannot send", isolates: true, do: func(b *bed, s *wan.Site) {
			for _, o := range b.Network.Others(s) {
				b.Link(s, o).Cut()
			}
		}},
		{name: "cannot receive", isolates: true, do: func(b *bed, s *wan.Site) {
			for _, o := range b.Network.Others(s) {
				b.Link(o, s).Cut()
			}
		}},
		{name: "flaps, then falls silent", isolates: true, do: func(b *bed, s *wan.Site) {
			for range 2 {
				b.Isolate(s)
				<-time.After(500 * time.Millisecond)
				b.Heal()
				<-time.After(500 * time.Millisecond)
			}
			b.Isolate(s)
		}},
	},
	cutsToNeighbour(0), cutsToNeighbour(1),
)

// cutsToNeighbour leave a site its link to the third one, which so reaches both.
func cutsToNeighbour(i int) []fault {
	which := []string{"first", "second"}[i]
	return []fault{
		{name: "loses the link to its " + which + " neighbour", do: func(b *bed, s *wan.Site) { b.Cut(s, b.Network.Others(s)[i]) }},
		{name: "cannot send to its " + which + " neighbour", do: func(b *bed, s *wan.Site) { b.Link(s, b.Network.Others(s)[i]).Cut() }},
	}
}

// isolation is a time in which a site had no majority.
type isolation struct {
	site *wan.Site
	span
}

type span struct{ from, until time.Time }

// endure lets a new cluster meet random faults while clients use it, and judges what they saw. A
// fault may come while the cluster still recovers from the last.
func endure(t *testing.T, l layout, seed uint64, count int) tally {
	b := newBed(t, l, harness.Build{Instrumented: true})
	u := startUsers(b)
	defer u.stop()
	random := rand.New(rand.NewPCG(seed, 0))
	var isolations []isolation
	for i := range count {
		kinds := [][]fault{losses, cuts}[i%2]
		f, s := kinds[random.IntN(len(kinds))], b.Sites[random.IntN(len(b.Sites))]
		if leader := b.Leader(); random.IntN(2) == 0 {
			s = leader.Site
		}
		// Some end before an election, and most after it.
		lasts := time.Duration(500+random.IntN(testsize.Rounds(6000, 500))) * time.Millisecond
		t.Logf("%s fault %d: %s %s for %v", time.Now().Format("15:04:05.000"), i+1, s.Name, f.name, lasts)
		f.do(b, s)
		from := time.Now()
		<-time.After(lasts)
		if f.isolates {
			isolations = append(isolations, isolation{s, span{from, time.Now()}})
		}
		restarts := slices.ContainsFunc(b.Nodes, func(n *harness.Node) bool { return !n.Running() })
		b.restore()
		if restarts { // or nobody might be left to unseal the others
			b.AwaitReady()
		}
		u.awaitWrite()
	}
	u.awaitAll()
	u.stop()
	found := tally{faults: count, equal: b.heal()}
	u.judge(&found, isolations)
	t.Log(found)
	return found
}

// tally counts what was judged.
type tally struct {
	faults, violations                                                        int
	calls, writes, stale, refusals, leases, answers, canaries, rotated, looks int
	late, equal                                                               time.Duration
}

func (a *tally) add(b tally) {
	*a = tally{
		a.faults + b.faults, a.violations + b.violations,
		a.calls + b.calls, a.writes + b.writes, a.stale + b.stale, a.refusals + b.refusals, a.leases + b.leases,
		a.answers + b.answers, a.canaries + b.canaries, a.rotated + b.rotated, a.looks + b.looks,
		max(a.late, b.late), max(a.equal, b.equal),
	}
}

func (a tally) String() string {
	return fmt.Sprintf("%d violations in %d losses and cuts (G1 %d calls and %d stale reads, G2 %d writes, G3 %d uses of revoked tokens, "+
		"G4 %d leases, at most %v late, G5 %d answers, G6 %d canaries, G7 %d checks over %d rotations)",
		a.violations, a.faults, a.calls, a.stale, a.writes, a.refusals, a.leases, ms(a.late), a.answers, a.canaries, a.looks, a.rotated)
}
