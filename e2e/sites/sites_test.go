//go:build accept && linux

package sites

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsize"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

const (
	resumeWithin = 6 * time.Second
	staleWithin  = 2 * time.Millisecond
	equalWithin  = time.Minute
)

// TestThreeSites times the loss of each site on a machine that does nothing else, and then lets
// several clusters meet random faults. SEED repeats the faults of a run.
func TestThreeSites(t *testing.T) {
	needsNamespaces(t)
	if testsize.Short() {
		small := layout{voters: [3]int{1, 1, 1}, replicas: [3]int{0, 0, 1}, near: 4 * time.Millisecond, far: 8 * time.Millisecond}
		harness.Report(t, "none", "%v", endure(t, small, 1, 2))
		return
	}
	var gaps, equal []time.Duration
	var stale staleTimes
	t.Run("losses", func(t *testing.T) {
		w := newWriters(newBed(t, threeSites, harness.Lenders(false)))
		for _, s := range w.Sites {
			for _, how := range losses {
				w.leadFrom(s)
				gaps = append(gaps, w.gap(s, func() { how.do(w.bed, s) }))
				equal = append(equal, w.heal())
				t.Logf("%s, which leads, %s: writes resume after %v, all are equal %v after its return", s.Name, how.name, ms(gaps[len(gaps)-1]), ms(equal[len(equal)-1]))
			}
		}
		w.mustKeep()
	})
	t.Run("stale", func(t *testing.T) {
		w := newWriters(newBed(t, threeSites, harness.Lenders(false)))
		stale = w.readWhileCutOff(w.Sites[2])
		equal = append(equal, w.heal())
		w.mustKeep()
	})

	seed, err := strconv.ParseUint(os.Getenv("SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64N(1e6)
	}
	t.Logf("SEED=%d", seed)
	var mu sync.Mutex
	var all tally
	sideBySide(t, []string{"a", "b", "c", "d"}, func(t *testing.T, i int) {
		one := endure(t, threeSites, seed+uint64(i), 50)
		mu.Lock()
		defer mu.Unlock()
		all.add(one)
	})
	all.equal = max(all.equal, longest(equal))
	harness.Judge(t, longest(gaps) <= resumeWithin && stale.within(staleWithin) && all.equal <= equalWithin && len(gaps) > 0 && all.faults >= 200,
		fmt.Sprintf("<= %v, <= %v, <= %v, none in 200", resumeWithin, staleWithin, equalWithin),
		"after %d losses of the leader's site writes resume within %v; stale reads in a site that is cut off p99 %v; all equal %v after healing; %v",
		len(gaps), ms(longest(gaps)), stale, ms(all.equal), all)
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
