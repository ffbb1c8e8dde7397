//go:build accept && linux

package speed

import (
	"fmt"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// filled returns an SDK client of the leader, which has written all secrets. It has thereby reached
// the limit of stored responses, so each further write also removes one.
func filled(t *testing.T, c *harness.Cluster) *client.KV {
	c.AwaitVoters()
	kv := c.Client(c.Leader()).KV("")
	forEach(t, secrets, func(i int) error {
		_, err := kv.Put(t.Context(), secretOf(i), value)
		return err
	})
	return kv
}

// withRest makes the turns of a way include the snapshots and the cleanup that they cause.
func withRest(w load.Way) load.Way {
	w.Rest = 5 * time.Second
	return w
}

// TestAgainstEtcd follows docs/reference/performance.md#comparison-with-etcd.
func TestAgainstEtcd(t *testing.T) {
	testsize.Bench(t)
	theirs, c := startEtcd(t), startCluster(t, harness.Options{})
	ours, pids := filled(t, c), pidsOf(c)
	for _, x := range []struct {
		clients int
		most    float64
	}{{mostClients, 1.3}, {1, 1.25}} {
		writes := inTurns(t, 2, 8*time.Second, withRest(puts(ours, pids, x.clients)), withRest(theirs.puts(x.clients)))
		reads := inTurns(t, 4, time.Second, gets(ours, pids, x.clients), theirs.gets(x.clients))
		profile(t, c, fmt.Sprint("gRPC-write-", x.clients), puts(ours, pids, x.clients))
		harness.Figure(t, "gRPC requests to the leaders of two clusters of three nodes with mutual TLS and 10,000 secrets; two turns each of 8 s plus the deferred work for writes, and four of 1 s for reads",
			fmt.Sprint("CPU of a write at most ", x.most), "clients: %d; against etcd, a write has %s; a read has %s", x.clients, compared(writes), compared(reads))
	}
}

// TestReadsAndIdlingAgainstTheRelease measures what cheaper writes must not make more expensive.
func TestReadsAndIdlingAgainstTheRelease(t *testing.T) {
	testsize.Bench(t)
	current, released := startCluster(t, harness.Options{}), harness.Start(t, harness.Options{Build: newestRelease})
	now, before := filled(t, current), filled(t, released)
	const method = "two clusters of three nodes after 10,000 gRPC writes"
	<-time.After(fleetWindow) // the nodes take a snapshot, and release memory
	idle := idleShares(t, current, released)
	ourMemory, theirMemory := memory(t, current)>>20, memory(t, released)>>20
	harness.Figure(t, method+", in the same idle window of 20 s; memory is RssAnon of the largest node", "at most 1",
		"against the newest release, idle CPU %.2f (%.2f%% of a core against %.2f%%) and memory %.2f (%d MiB against %d MiB)",
		idle[0]/idle[1], 100*idle[0], 100*idle[1], float64(ourMemory)/float64(theirMemory), ourMemory, theirMemory)
	for _, clients := range []int{mostClients, 1} {
		reads := inTurns(t, 20, time.Second/2, gets(now, pidsOf(current), clients), gets(before, pidsOf(released), clients))
		harness.Figure(t, method+", in 20 turns of 0.5 s", "CPU at most 1", "clients: %d; against the newest release, a gRPC read has %s", clients, compared(reads))
	}
}
