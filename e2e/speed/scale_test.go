//go:build accept && linux

package speed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsize"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

func pathOf(i int) string { return fmt.Sprintf("team-%d/service-%d/secret-%d", i%100, i%1000, i) }

func valueOf(i int) []byte { return fmt.Appendf(nil, "%0*d", valueSize, i) }

// fill writes the secrets from one number up to another, so many with each call.
func fill(t *testing.T, c *harness.Cluster, from, to, clients, each int) time.Duration {
	kv, began := c.Client(c.Leader()).KV(""), time.Now()
	var taken atomic.Int64
	var group sync.WaitGroup
	for range clients {
		group.Go(func() {
			for !t.Failed() {
				first := from + int(taken.Add(int64(each))) - each
				if first >= to {
					return
				}
				var err error
				if each == 1 {
					_, err = kv.Put(t.Context(), pathOf(first), client.Bytes(valueOf(first)))
				} else {
					var batch client.Batch
					for i := first; i < min(first+each, to); i++ {
						batch.Put(pathOf(i), client.Bytes(valueOf(i)))
					}
					_, err = kv.BatchWrite(t.Context(), &batch)
				}
				if err != nil {
					t.Error(err)
				}
				if first > from && first%50_000 == 0 {
					t.Logf("%d secrets after %.1f s", first, time.Since(began).Seconds())
				}
			}
		})
	}
	group.Wait()
	if t.Failed() {
		t.FailNow()
	}
	return time.Since(began)
}

// restart stops all nodes and starts them again. It returns how long they take to elect a leader,
// and then from the start of the unseal command until each has answered with the newest secret.
func restart(t *testing.T, c *harness.Cluster, secrets int) (start, unseal time.Duration) {
	for _, n := range c.Nodes {
		n.Terminate()
	}
	for _, n := range c.Nodes {
		n.Stop()
	}
	began := time.Now()
	for _, n := range c.Nodes {
		n.Start()
	}
	testwait.Within(t, 3*time.Minute, func() error {
		err := errors.New("the cluster has no leader; a quorum of nodes")
		for _, n := range c.Nodes {
			_, metrics, failed := n.Get("/metrics")
			if failed != nil {
				return failed
			}
			if strings.Contains(metrics, "\nconclave_leader 1\n") {
				err = nil
			}
		}
		return err
	})
	var clients []*client.Client
	for _, n := range c.Nodes {
		clients = append(clients, c.Client(n))
	}
	start, began = time.Since(began), time.Now()
	c.Unseal()
	for _, k := range clients {
		testwait.Within(t, 3*time.Minute, func() error { return holds(t.Context(), k, secrets-1) })
	}
	unseal = time.Since(began)
	for _, k := range clients {
		for i := 0; i < secrets; i += secrets / 200 {
			if err := holds(t.Context(), k, i); err != nil {
				t.Fatal(err)
			}
		}
	}
	t.Logf("%d secrets: a leader %.1f s after the start, all nodes answer %.2f s after the unseal", secrets, start.Seconds(), unseal.Seconds())
	return start, unseal
}

func holds(ctx context.Context, k *client.Client, i int) error {
	s, err := k.KV("").Get(ctx, pathOf(i))
	if err == nil && !bytes.Equal(s.Bytes(), valueOf(i)) {
		err = fmt.Errorf("%s has another value than was written", pathOf(i))
	}
	return err
}

// memory returns the most anonymous memory that a node has resident, in bytes. Pages of files do
// not count, because the kernel takes them back when it needs them.
func memory(t *testing.T, c *harness.Cluster) (most int) {
	for _, n := range c.Nodes {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
		var kib int
		if err == nil {
			_, after, _ := bytes.Cut(status, []byte("RssAnon:"))
			_, err = fmt.Sscan(string(after), &kib)
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("%s has %d MiB", n.ID, kib>>10)
		most = max(most, kib<<10)
	}
	return most
}

// TestScale fills a cluster with 100,000 secrets by single writes and with 900,000 more by batches,
// and restarts it after each.
func TestScale(t *testing.T) {
	t.Parallel()
	few, many := testsize.Rounds(100_000, 500), testsize.Rounds(1_000_000, 3000)
	c := startCluster(t, harness.Options{})
	loaded := fill(t, c, 0, few, 256, 1)
	t.Logf("%d secrets are loaded in %.1f s", few, loaded.Seconds())
	var startFew, unsealFew time.Duration
	if !testsize.Short() {
		startFew, unsealFew = restart(t, c, few)
	}
	fill(t, c, few, many, 8, 250)
	afterLoad := memory(t, c)/many - valueSize
	startMany, unsealMany := restart(t, c, many)
	afterRestart := memory(t, c)/many - valueSize
	harness.Figure(t, "three nodes are filled with values of 256 bytes and restarted; memory is RssAnon of the largest node",
		"100,000 loaded in 20 s and served 1 s after the unseal; 1,000,000 in 8 s, with 1,200 bytes each",
		"100,000 secrets: loaded in %.1f s, restarted in %.1f s, all nodes answer %.2f s after the unseal; "+
			"1,000,000: restarted in %.1f s, %.2f s after the unseal, a secret takes %d bytes beyond its value after the load and %d after the restart",
		loaded.Seconds(), startFew.Seconds(), unsealFew.Seconds(), startMany.Seconds(), unsealMany.Seconds(), afterLoad, afterRestart)
}
