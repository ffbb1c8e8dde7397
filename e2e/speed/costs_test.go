//go:build accept && linux

package speed

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// perCall returns by how much a counter grows for each call during five seconds of load.
func perCall(t *testing.T, w load.Way, counter func() float64) float64 {
	var calls atomic.Int64
	before := counter()
	load.Measure(t, nil, w.Workers, 5*time.Second, func(ctx context.Context, worker int) error {
		calls.Add(1)
		return w.Call(ctx, worker)
	})
	return (counter() - before) / float64(calls.Load())
}

// sumOver adds up what read finds on a telemetry page of each node.
func sumOver(t *testing.T, c *harness.Cluster, page string, read func(text string) float64) (sum float64) {
	for _, n := range c.Nodes {
		status, text, err := n.Get(page)
		if err != nil || status != http.StatusOK {
			t.Fatalf("%s of %s: status %d, %v", page, n.ID, status, err)
		}
		sum += read(text)
	}
	return sum
}

func allocatedBytes(metrics string) (bytes float64) {
	_, line, _ := strings.Cut(metrics, "\ngo_memstats_alloc_bytes_total ")
	_, _ = fmt.Sscan(line, &bytes)
	return bytes
}

// mutexSeconds is the total wait in the text form of a mutex profile.
func mutexSeconds(profile string) float64 {
	var cycles, perSecond float64
	for line := range strings.Lines(profile) {
		var waited, count float64
		if _, err := fmt.Sscanf(line, "%f %f @", &waited, &count); err == nil {
			cycles += waited
		}
		_, _ = fmt.Sscanf(line, "cycles/second=%f", &perSecond)
	}
	return cycles / perSecond
}

// TestCostsOfRequests counts what requests cost the three nodes besides CPU time.
func TestCostsOfRequests(t *testing.T) {
	testsize.Bench(t)
	c := harness.Start(t, harness.Options{Build: harness.Build{Instrumented: true}})
	c.AwaitVoters()
	s := conclave(t, c, c.Leader())
	switches := func() float64 { _, runs := scheduled(t, c); return float64(runs) }
	garbage := perCall(t, s.way(s.write, 32), func() float64 { return sumOver(t, c, "/metrics", allocatedBytes) })
	write, read := perCall(t, s.way(s.write, 1), switches), perCall(t, s.way(s.read, 1), switches)
	for _, n := range c.Nodes {
		r, err := http.Post(n.Telemetry()+"/debug/contention/1", "", nil)
		if err != nil {
			t.Fatal(err)
		}
		_ = r.Body.Close()
	}
	waited := perCall(t, s.way(s.read, mostClients), func() float64 { return sumOver(t, c, "/debug/pprof/mutex?debug=1", mutexSeconds) })
	harness.Figure(t, "HTTP requests to the leader of three nodes with 10,000 secrets, for 5 s each", "50 KB; 50 and 11",
		"a write at 32 clients allocates %.0f KB; with one client, a write takes %.0f context switches and a read %.0f; a read at 64 clients waits %.1f µs for mutexes",
		garbage/1000, write, read, waited*1e6)
}

// TestCostsOfRestarts restarts a follower of a cluster with 50,000 secrets.
func TestCostsOfRestarts(t *testing.T) {
	testsize.Bench(t)
	const stored = 50_000
	c := startCluster(t, harness.Options{})
	c.AwaitVoters()
	n := c.Others(c.Leader())[0]
	kv := c.Client(c.Leader()).KV("")
	// restartAfter returns the time until the node serves a read, and its CPU time until then.
	restartAfter := func(away time.Duration) (wait, cpu time.Duration) {
		n.Stop()
		<-time.After(away / 2)
		if _, err := kv.Put(t.Context(), "missed", value); err != nil {
			t.Fatal(err)
		}
		<-time.After(away / 2)
		began, k := time.Now(), c.Client(n)
		n.Start()
		n.AwaitReady()
		testwait.Eventually(t, func() error { return holds(t.Context(), k, stored-1) })
		wait = time.Since(began)
		cpu, _ = scheduled(t, &harness.Cluster{Nodes: []*harness.Node{n}})
		return wait, cpu
	}
	fill(t, c, 0, stored, 256, 1)
	_, afterLoad := restartAfter(0)
	<-time.After(10 * time.Second) // a quiet node takes a snapshot
	atOnce, fromSnapshot := restartAfter(0)
	afterAbsence, _ := restartAfter(22 * time.Second)
	harness.Figure(t, "a follower with 50,000 secrets restarts right after the load, after 10 quiet seconds, and after 22 s of downtime", "1.3 times; 1.5 times",
		"a start after a load takes %.2f times the CPU of one after a quiet period (%v); the first read after 22 s comes after %.2f times the wait of an immediate restart (%v)",
		afterLoad.Seconds()/fromSnapshot.Seconds(), fromSnapshot.Round(time.Millisecond), afterAbsence.Seconds()/atOnce.Seconds(), atOnce.Round(time.Millisecond))
}

// TestMemoryAfterHTTPWrites is the first half of TestScale, with writes that store no responses.
func TestMemoryAfterHTTPWrites(t *testing.T) {
	testsize.Bench(t)
	const stored = 100_000
	c := startCluster(t, harness.Options{})
	s := &system{t: t, web: harness.HTTPS(t, string(c.Config().CA)), token: c.RootToken, urls: []string{c.Leader().HTTP()}}
	forEach(t, stored, func(i int) error {
		_, err := s.send(t.Context(), request{"POST", "secret/data/" + pathOf(i), fmt.Appendf(nil, `{"data":{"value":%q}}`, valueOf(i))}, i)
		return err
	})
	<-time.After(time.Minute)
	harness.Figure(t, "RssAnon of the largest of three nodes, a minute after 100,000 HTTP writes of 256 bytes", "1,300 bytes",
		"a secret takes %d bytes", memory(t, c)/stored)
}
