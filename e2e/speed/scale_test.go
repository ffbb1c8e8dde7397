//go:build accept && linux

package speed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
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

// footprint is what a node needs for a number of secrets.
type footprint struct {
	secrets           int
	peak, quiet, disk int // bytes
	start, unseal     time.Duration
}

// measureFootprint is called right after a load.
func measureFootprint(t *testing.T, c *harness.Cluster, secrets int) footprint {
	f := footprint{secrets: secrets, peak: memory(t, c)}
	if !testsize.Short() {
		<-time.After(time.Minute)
	}
	f.quiet, f.disk = memory(t, c), diskUse(t, c.Leader())
	f.start, f.unseal = restart(t, c, secrets)
	return f
}

// diskUse returns the size of a node's Raft log and snapshots.
func diskUse(t *testing.T, n *harness.Node) (size int) {
	logs, _ := filepath.Glob(filepath.Join(n.Dir, "raft", "raft.*"))
	snapshots, _ := filepath.Glob(filepath.Join(n.Dir, "raft", "snapshots", "*", "*"))
	for _, path := range append(logs, snapshots...) {
		if info, err := os.Stat(path); err == nil { // unless a newer snapshot has replaced it
			size += int(info.Size())
		}
	}
	if size == 0 {
		t.Fatalf("%s has no Raft log", n.ID)
	}
	return size
}

func (f footprint) String() string {
	return fmt.Sprintf("| %d | %d MiB | %d MiB | %d | %d MiB | %.1f s | %.1f s |",
		f.secrets, f.peak>>20, f.quiet>>20, f.quiet/f.secrets, f.disk>>20, f.start.Seconds(), f.unseal.Seconds())
}

// TestScale fills a cluster with 100,000 secrets by single writes and with 900,000 more by batches,
// and restarts it a minute after each load.
func TestScale(t *testing.T) {
	testsize.Alone(t)
	few, many := testsize.Rounds(100_000, 500), testsize.Rounds(1_000_000, 3000)
	c := startCluster(t, harness.Options{})
	loaded := fill(t, c, 0, few, 256, 1)
	t.Logf("%d secrets are loaded in %.1f s", few, loaded.Seconds())
	small := footprint{secrets: few}
	if !testsize.Short() {
		small = measureFootprint(t, c, few)
		t.Log(small)
	}
	fill(t, c, few, many, 8, 250)
	large := measureFootprint(t, c, many)
	if testsize.Short() {
		return
	}
	harness.Table(t, fmt.Sprintf("| secrets | memory after the load | a minute later | bytes per secret | disk | start | unseal |\n|--:|--:|--:|--:|--:|--:|--:|\n%v\n%v", small, large))
	harness.Figure(t, "three nodes are filled with values of 256 bytes and restarted a minute later; memory is RssAnon of the largest node",
		"1,300 bytes; 11 times; 11 times",
		"100,000 secrets are loaded in %.1f s and take %d bytes each; 1,000,000 take %.1f times the memory and %.1f times the startup time",
		loaded.Seconds(), small.quiet/few, float64(large.quiet)/float64(small.quiet), float64(large.start+large.unseal)/float64(small.start+small.unseal))
}
