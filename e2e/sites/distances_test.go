//go:build accept && linux

package sites

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// event is something that happens to a cluster or its leader: a column of the table.
type event struct {
	name string
	do   func(b *bed, leader *harness.Node)
	// harmless events must cost no election, and quick ones are in the short run.
	harmless, quick bool
}

var events = []event{
	{name: "no fault", harmless: true, do: func(*bed, *harness.Node) {}},
	{name: "hand-over", quick: true, do: func(b *bed, leader *harness.Node) {
		if err := b.handOver(b.Cluster.Others(leader)[0]); err != nil {
			b.t.Errorf("a planned hand-over has failed: %v", err)
		}
	}},
	{name: "leader stopped", do: func(_ *bed, leader *harness.Node) { leader.Stop() }},
	{name: "leader killed", quick: true, do: func(_ *bed, leader *harness.Node) { leader.Kill() }},
	{name: "leader silent", do: func(b *bed, leader *harness.Node) { b.Isolate(leader.Site) }},
	{name: "stall of 1 s", harmless: true, do: stall(time.Second)},
	{name: "stall of 2 s", do: stall(2 * time.Second)},
}

func stall(d time.Duration) func(*bed, *harness.Node) {
	return func(b *bed, _ *harness.Node) {
		b.Stall(d)
		<-time.After(d)
	}
}

// elections counts how often a node has been elected.
func (b *bed) elections() (count int) {
	for _, n := range b.Nodes {
		log, err := os.ReadFile(n.Log)
		if err != nil {
			b.t.Fatal(err)
		}
		count += bytes.Count(log, []byte(`"msg":"elected"`))
	}
	if count == 0 {
		b.t.Fatal("the logs tell of no election")
	}
	return count
}

// TestDistances prints the table of docs/reference/performance.md: the longest gap between two
// writes.
func TestDistances(t *testing.T) {
	testsize.Alone(t)
	needsNamespaces(t)
	names := []string{"50ms", "100ms", "150ms", "300ms", "500ms"}[:testsize.Rounds(5, 1)]
	rounds := testsize.Rounds(2, 1)
	gaps := make([]map[string]time.Duration, len(names))
	sideBySide(t, names, func(t *testing.T, i int) {
		trip, _ := time.ParseDuration(names[i])
		b := newBed(t, triangle(trip), harness.Build{})
		w := newWriters(b)
		gaps[i] = map[string]time.Duration{}
		for range rounds {
			for _, e := range events {
				if e.quick || !testsize.Short() {
					gaps[i][e.name] = max(gaps[i][e.name], w.meet(e))
				}
			}
		}
		w.mustKeep()
	})
	last := gaps[len(gaps)-1]
	harness.Figure(t, fmt.Sprintf("the longest gap between two writes in %d rounds; one voter in each of three sites", rounds), "none",
		"at %s: hand-over %v, leader stopped %v, killed %v, silent %v", names[len(names)-1],
		ms(last["hand-over"]), ms(last["leader stopped"]), ms(last["leader killed"]), ms(last["leader silent"]))
	harness.Table(t, table(names, gaps))
}

// meet returns the gap that an event causes, and leaves the cluster whole.
func (w *writers) meet(e event) time.Duration {
	leader, before := w.Leader(), w.elections()
	gap := w.gap(leader.Site, func() { e.do(w.bed, leader) })
	elections := w.elections() - before
	w.t.Logf("%s: gap %v, %d elections", e.name, ms(gap), elections)
	if e.harmless && elections > 0 {
		w.t.Errorf("%s has cost an election", e.name)
	}
	w.restore()
	w.awaitLevel()
	return gap
}

func table(trips []string, gaps []map[string]time.Duration) string {
	var b strings.Builder
	b.WriteString("\n| round trip |")
	for _, e := range events {
		fmt.Fprintf(&b, " %s |", e.name)
	}
	b.WriteString("\n|" + strings.Repeat("--:|", len(events)+1))
	for i, trip := range trips {
		fmt.Fprintf(&b, "\n| %s |", strings.Replace(trip, "ms", " ms", 1))
		for _, e := range events {
			fmt.Fprintf(&b, " %.1f s |", gaps[i][e.name].Seconds())
		}
	}
	return b.String() + "\n\n"
}
