//go:build accept && linux

package sites

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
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
	if harness.Short() {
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
	harness.Judge(t, longest(gaps) <= resumeWithin && stale.busy <= staleWithin && all.equal <= equalWithin && len(gaps) > 0 && all.faults >= 200,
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

// staleTimes are the p99 of stale reads: of one after the other, and of one every 4 ms. In such
// pauses the processors of a virtual machine go to sleep; empty shows what waking them costs a call
// that does nothing.
type staleTimes struct{ busy, paced, empty time.Duration }

func (s staleTimes) String() string {
	const unit = 10 * time.Microsecond
	return fmt.Sprintf("%v (with pauses %v, and /healthz %v)", s.busy.Round(unit), s.paced.Round(unit), s.empty.Round(unit))
}

// readWhileCutOff cuts a site off for some 40 s in which the others write, and reads at its
// replica.
func (w *writers) readWhileCutOff(s *wan.Site) staleTimes {
	nodes := w.nodesIn(s)
	replica := nodes[len(nodes)-1]
	kv := w.staleReader(replica, `max_stale = "10m"`)
	web := &http.Client{Transport: &http.Transport{DialContext: replica.Dial}}
	defer web.CloseIdleConnections()
	w.must("write", "secret/data/app", fields{"data": fields{"password": "before the cut"}})
	w.awaitLevel()
	w.Isolate(s)
	cut := time.Now()
	elsewhere := load.Start(1, w.in[w.Network.Others(s)[0]].Do)
	defer elsewhere.Stop()
	read := func() error {
		ctx, cancel := context.WithTimeout(client.WithStale(w.t.Context(), 10*time.Minute), 10*time.Second)
		defer cancel()
		least := time.Since(cut)
		secret, err := kv.Get(ctx, "app")
		if err == nil && secret.Age < least {
			err = fmt.Errorf("an answer %v after the cut says that it is %v old", least, secret.Age)
		}
		return err
	}
	nothing := func() error {
		r, err := web.Get(replica.Telemetry() + "/healthz")
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, r.Body)
		return errors.Join(err, r.Body.Close())
	}
	var busy, paced, empty []time.Duration
	tick := time.Tick(4 * time.Millisecond)
	for range 12 {
		busy = append(busy, timed(w.t, 3000, read)...)
		for range 300 {
			<-tick
			paced = append(paced, timed(w.t, 1, read)...)
			<-tick
			empty = append(empty, timed(w.t, 1, nothing)...)
		}
	}
	times := staleTimes{load.Quantile(busy, .99), load.Quantile(paced, .99), load.Quantile(empty, .99)}
	w.t.Logf("%d stale reads in %s while it is cut off: p50 %v, p99 %v", len(busy)+len(paced), s.Name, load.Quantile(busy, .5), times)
	return times
}
