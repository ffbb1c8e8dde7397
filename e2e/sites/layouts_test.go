//go:build accept && linux

package sites

import (
	"fmt"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestLayouts prints the tables of the three layouts in docs/operate/multi-datacenter.md. The
// leader is in east.
func TestLayouts(t *testing.T) {
	testsize.Bench(t)
	needsNamespaces(t)
	home := threeSites
	home.voters, home.replicas = [3]int{3, 0, 0}, [3]int{0, 1, 1}
	for i, l := range []layout{triangle(2 * time.Millisecond), threeSites, home} {
		t.Run(fmt.Sprint(i+1), func(t *testing.T) {
			w := newWriters(newBed(t, l, harness.Build{}))
			table := "| client in | write | read | stale read | if this site falls silent |\n|---|--:|--:|--:|---|\n"
			for i, s := range w.Sites {
				w.leadFrom(w.Sites[0])
				w.awaitLevel()
				write, read, stale := w.latencies(s)
				loss := "no majority is left"
				if 2*l.voters[i] < l.voters[0]+l.voters[1]+l.voters[2] {
					loss = fmt.Sprintf("writes elsewhere take %.1f s at most", w.gap(s, func() { w.Isolate(s) }).Seconds())
					w.heal()
				}
				table += fmt.Sprintf("| %s | %s | %s | %s | %s |\n", s.Name, write, read, stale, loss)
			}
			w.mustKeep()
			harness.Figure(t, "the median of 21 requests of one client in each site; the leader is in east", "none", "latency in layout %d", i+1)
			harness.Table(t, table)
		})
	}
}

// latencies returns the medians of what one client in a site waits for a call.
func (b *bed) latencies(s *wan.Site) (write, read, stale string) {
	ctx, kv, old := b.t.Context(), b.clientIn(s).KV(""), b.staleReader(b.nodesIn(s)[0], "")
	median := func(call func() error) string {
		return fmt.Sprintf("%.1f ms", load.Quantile(timed(b.t, 21, call), .5).Seconds()*1000)
	}
	write = median(func() error { _, err := kv.Put(ctx, "one", client.Bytes(make([]byte, 256))); return err })
	read = median(func() error { _, err := kv.Get(ctx, "one"); return err })
	stale = median(func() error { _, err := old.Get(client.WithStale(ctx, 5*time.Second), "one"); return err })
	return write, read, stale
}
