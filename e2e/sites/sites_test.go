//go:build accept && linux

package sites

import (
	"fmt"
	"regexp"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// TestLossOfASite times the loss of each site while it has the leader.
func TestLossOfASite(t *testing.T) {
	testsize.Bench(t)
	needsNamespaces(t)
	var gaps, equal []time.Duration
	w := newWriters(newBed(t, threeSites, harness.Build{}))
	for _, s := range w.Sites {
		for _, how := range losses {
			w.leadFrom(s)
			gaps = append(gaps, w.gap(s, func() { how.do(w.bed, s) }))
			equal = append(equal, w.heal())
			t.Logf("%s, which leads, %s: writes resume after %v, all are equal %v after its return", s.Name, how.name, ms(gaps[len(gaps)-1]), ms(equal[len(equal)-1]))
		}
	}
	w.mustKeep()
	harness.Figure(t, fmt.Sprintf("the worst of %d losses of the leader's site; 2+2+1 voters and 3 replicas, 40 and 80 ms apart", len(gaps)), "6s, 1m",
		"writes resume within %v; all nodes are equal %v after the site returns", ms(longest(gaps)), ms(longest(equal)))
}

// TestThreeSites checks G1 to G7 while clusters meet random faults.
func TestThreeSites(t *testing.T) {
	testsize.Alone(t)
	needsNamespaces(t)
	seed := testsize.Seed(t)
	if testsize.Short() {
		small := layout{voters: [3]int{1, 1, 1}, replicas: [3]int{0, 0, 1}, near: 4 * time.Millisecond, far: 8 * time.Millisecond}
		t.Log(endure(t, small, seed, 2))
		return
	}
	var mu sync.Mutex
	var all tally
	sideBySide(t, []string{"a", "b", "c", "d"}, func(t *testing.T, i int) {
		one := endure(t, threeSites, seed+uint64(i), 50)
		mu.Lock()
		defer mu.Unlock()
		all.add(one)
	})
	harness.Report(t, "no violation in 200 faults", "%v", all)
	harness.Figure(t, "the worst of four clusters that run concurrently, after 50 faults each", "1m", "all nodes are equal %v after the last fault", ms(all.equal))
}

var stateMetrics = regexp.MustCompile(`(?m)^conclave_(applied_index|records) .*$`)

// heal ends all faults, and returns how long it takes until all nodes serve the same state. Nobody
// may write meanwhile. The nodes compare their digests themselves, and one that differs does not
// serve.
func (b *bed) heal() time.Duration {
	b.t.Helper()
	began := time.Now()
	b.restore()
	b.awaitLevel()
	testwait.Within(b.t, 2*time.Minute, func() error {
		states := map[string]string{}
		for _, n := range b.Nodes {
			_, page, err := n.Get("/metrics")
			found := stateMetrics.FindAllString(page, -1)
			if len(found) != 2 {
				return fmt.Errorf("%s does not tell its state: %v", n.ID, err)
			}
			states[fmt.Sprint(found)] = n.ID
		}
		if len(states) > 1 {
			return fmt.Errorf("the states differ: %v", states)
		}
		return nil
	})
	return time.Since(began)
}

// staleReader returns a client of one node that may read stale secrets. Bound is a line of its
// policy's rule.
func (b *bed) staleReader(n *harness.Node, bound string) *client.KV {
	b.t.Helper()
	name := "stale-at-" + n.ID
	b.must("write", "sys/policies/acl/"+name, fields{"policy": "path \"secret/data/*\" {\ncapabilities = [\"read\", \"stale\"]\n" + bound + "\n}"})
	config := b.Config(n)
	config.Certificate, config.Key = nil, nil
	config.Token, _ = b.must("write", "auth/token/create", fields{"policies": []string{name}, "ttl": "1h"})["client_token"].(string)
	k, err := client.New(config)
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { _ = k.Close() })
	return k.KV("")
}
