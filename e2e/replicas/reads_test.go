//go:build accept && linux

// Package replicas measures what further nodes add to the reads of a cluster.
package replicas

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestReadsScale compares linearizable reads at the leader alone with reads at all three nodes in
// equal shares. The nodes share this machine's cores, so rates say nothing; on machines of their
// own, the node that spends most CPU for each read of the cluster would be the limit.
func TestReadsScale(t *testing.T) {
	testsize.Bench(t)
	const readers = 64 // of each node that is read at
	c := harness.Start(t, harness.Options{})
	leader := c.Leader()
	nodes := append([]*harness.Node{leader}, c.Others(leader)...)
	var stores []*client.KV
	for _, n := range nodes {
		stores = append(stores, c.Client(n).KV(""))
	}
	if _, err := stores[0].Put(t.Context(), "app", client.Object(map[string]string{"key": "value"})); err != nil {
		t.Fatal(err)
	}
	way := func(spread int, measured *harness.Node) load.Way {
		turns := make([]int, spread*readers)
		return load.Way{PIDs: []int{measured.PID()}, Workers: len(turns), Call: func(ctx context.Context, worker int) error {
			turns[worker]++
			_, err := stores[(worker+turns[worker])%spread].Get(ctx, "app")
			return err
		}}
	}
	m := load.InTurns(t, 5, 3*time.Second, way(1, leader), way(3, nodes[0]), way(3, nodes[1]), way(3, nodes[2]))
	if c.Leader() != leader {
		t.Fatal("the leader has changed meanwhile")
	}
	each := []float64{m[1].CPU, m[2].CPU, m[3].CPU}
	factor := m[0].CPU / slices.Max(each)
	harness.Figure(t, "CPU per linearizable read of the busiest node, with 64 readers for each node that is read; medians of 5 turns of 3 s", "2.5x",
		"%.2fx: a read costs the leader alone %.1f us of CPU; spread over three it costs the leader %.1f us and the followers %.1f and %.1f us",
		factor, m[0].CPU, each[0], each[1], each[2])
}
