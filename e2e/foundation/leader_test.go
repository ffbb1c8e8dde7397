//go:build accept && linux

package foundation

import (
	"fmt"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestLossOfTheLeader(t *testing.T) {
	testsize.FullOnly(t, "in CI, the simulation checks this")
	testsize.Alone(t)
	c := harness.Start(t, harness.Options{})
	w := load.NewWrites(c.Client().KV(""))
	l := load.Start(8, w.Do)
	defer l.Stop()
	pinned, stopPinned := startPinnedWriters(t, c, w)

	// lose ends the leader and returns the longest time without a successful write until it serves
	// again.
	lose := func(end func(*harness.Node)) time.Duration {
		awaitProgress(t, l, 100)
		pinned.awaitEveryNode(t)
		leader := c.Leader()
		began := time.Now()
		end(leader)
		awaitProgress(t, l, 100)
		gap := l.LongestGap(began)
		<-leader.Ended()
		leader.Start()
		leader.AwaitReady()
		return gap
	}
	var killed, terminated []time.Duration
	for range testsize.Rounds(20, 2) {
		killed = append(killed, lose((*harness.Node).Kill))
	}
	for range testsize.Rounds(10, 1) {
		terminated = append(terminated, lose((*harness.Node).Terminate))
	}
	pinned.awaitEveryNode(t)
	stopPinned()
	l.Stop()
	for _, err := range l.Failures() {
		t.Errorf("a write failed: %v", err)
	}
	mustKeep(t, c, w)
	ms := func(d time.Duration) time.Duration { return d.Round(time.Millisecond) }
	harness.Report(t, "none lost", "%d writes acknowledged, none lost", w.Acknowledged())
	harness.Figure(t, fmt.Sprintf("the longest gap between writes of 8 clients on three nodes, beside a writer pinned to each node, over %d kills and %d stops of the leader", len(killed), len(terminated)),
		"kill -9: median 1.5s, maximum 4s; SIGTERM: 500ms", "kill -9: median %v, maximum %v; SIGTERM: %v",
		ms(load.Quantile(killed, 0.5)), ms(load.Quantile(killed, 1)), ms(load.Quantile(terminated, 1)))
}
