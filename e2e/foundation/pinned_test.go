//go:build accept && linux

package foundation

import (
	"context"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
)

// pinnedWriters has a writer at each node, so that faults also interrupt forwarded writes.
type pinnedWriters []*load.Load

// startPinnedWriters returns the writers and a function that stops them. A write that fails before
// that fails the test.
func startPinnedWriters(t *testing.T, c *harness.Cluster, w *load.Writes) (p pinnedWriters, stop func()) {
	var clients []*client.Client
	for node, n := range c.Nodes {
		k := c.PinnedClient(n)
		clients = append(clients, k)
		p = append(p, load.Start(1, func(ctx context.Context, _, i int) error {
			return w.DoThrough(ctx, k.KV(""), 100+node, i) // other loads have lower worker numbers
		}))
	}
	stop = sync.OnceFunc(func() {
		for node, l := range p {
			l.Stop()
			_ = clients[node].Close()
			for _, err := range l.Failures() {
				t.Errorf("a write through %s failed: %v", c.Nodes[node].ID, err)
			}
		}
	})
	t.Cleanup(stop)
	return p, stop
}

// awaitEveryNode fails the test unless each node acknowledges more writes.
func (p pinnedWriters) awaitEveryNode(t *testing.T) {
	t.Helper()
	for _, l := range p {
		awaitProgress(t, l, 3)
	}
}
