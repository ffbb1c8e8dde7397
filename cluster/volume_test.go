package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Raft takes a snapshot after so many entries. With large ones the log grew to a hundred gigabytes
// before.
func TestLogIsBoundedByBytes(t *testing.T) {
	t.Parallel()
	const entry, between, rounds = 32 << 10, 1 << 20, 16
	c := clustertest.New(t, 1, func(cfg *cluster.Config) { cfg.BoundLog(between) })
	n, value := c.Leader(), strings.Repeat("x", entry)
	for range rounds {
		begun := c.Write(put("x", value)).Revision
		for range 40 {
			c.Write(put("x", value))
		}
		testwait.Eventually(t, func() error { return n.SnapshotSince(begun) })
		testwait.Eventually(t, func() error {
			length, err := n.LogLength()
			if err == nil && length > 3*between/entry { // it reaches back to the snapshot before
				err = fmt.Errorf("the log has %d entries of %d bytes", length, entry)
			}
			return err
		})
	}
	if size := n.LogStats().FileBytes; size > 8*between {
		t.Errorf("the log takes %d bytes", size)
	}
	c.Kill(n)
	c.Start(n)
	expect(t, n, "x", value)
}

func TestQuietNodeTakesASnapshot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.New(t, 1)
		n, value := c.Leader(), strings.Repeat("x", 128<<10)
		var last uint64
		for range 20 {
			last = c.Write(put("x", value)).Revision
			time.Sleep(time.Second)
		}
		if n.SnapshotSince(1) == nil {
			t.Fatal("a busy node took a snapshot of a short log")
		}
		time.Sleep(10 * time.Second)
		if err := n.SnapshotSince(last); err != nil {
			t.Fatal(err)
		}
		last = c.Write(put("x", "small")).Revision
		if time.Sleep(time.Minute); n.SnapshotSince(last) == nil {
			t.Error("one small write caused another snapshot")
		}
	})
}

// A cluster with full disks rejects writes, so it is always quiet.
func TestQuietSnapshotWaitsForDiskSpace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var full atomic.Bool
		c := clustertest.New(t, 1, func(cfg *cluster.Config) { cfg.Full = full.Load })
		n, last := c.Leader(), c.Write(put("x", strings.Repeat("x", 1<<20))).Revision
		full.Store(true)
		if time.Sleep(time.Minute); n.SnapshotSince(last) == nil {
			t.Fatal("a node with a full disk took an optional snapshot")
		}
		full.Store(false)
		time.Sleep(10 * time.Second)
		if err := n.SnapshotSince(last); err != nil {
			t.Fatal(err)
		}
	})
}

func TestFailedQuietSnapshotIsNotRepeated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var dir string
		c := clustertest.New(t, 1, func(cfg *cluster.Config) {
			dir = filepath.Join(cfg.Dir, "snapshots")
			cfg.BoundLog(1 << 20)
		})
		if err := errors.Join(os.Rename(dir, dir+".away"), os.WriteFile(dir, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		n, value := c.Leader(), strings.Repeat("x", 600<<10)
		last := c.Write(put("x", value)).Revision
		time.Sleep(time.Minute)
		if err := errors.Join(os.Remove(dir), os.Rename(dir+".away", dir)); err != nil {
			t.Fatal(err)
		}
		if time.Sleep(time.Minute); n.SnapshotSince(last) == nil {
			t.Fatal("the node repeated an optional snapshot")
		}
		last = c.Write(put("x", value)).Revision
		time.Sleep(time.Second)
		if err := n.SnapshotSince(last); err != nil {
			t.Fatalf("the log is past its limit: %v", err)
		}
	})
}
