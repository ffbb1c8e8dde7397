//go:build linux

package cluster_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func modified(t *testing.T, path string) time.Time {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	return info.ModTime()
}

// damage flips a bit in the newest snapshot of a node that is down.
func damage(t *testing.T, dir string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "snapshots", "*", "state.bin"))
	if err != nil || len(files) != 2 {
		t.Fatalf("the snapshots are %q, %v", files, err)
	}
	newest := slices.MaxFunc(files, func(a, b string) int { return modified(t, a).Compare(modified(t, b)) })
	b, err := os.ReadFile(newest)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)/2] ^= 1
	if err := os.WriteFile(newest, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

// One flipped bit in the newest snapshot kept a node from starting: the log that would continue the
// one before it was gone.
func TestNodeStartsFromTheOlderSnapshot(t *testing.T) {
	t.Parallel()
	dirs := folders{}
	c := clustertest.New(t, 1, dirs.option, shortLog)
	n := c.Nodes[0]
	restart := func(i int) {
		t.Helper()
		c.Kill(n)
		damage(t, dirs[n.ID])
		c.Start(n)
		for at := range i {
			expect(t, n, fmt.Sprint("x", at), "1")
		}
	}
	for i := range 200 {
		c.Write(put(fmt.Sprint("x", i), "1"))
		if i%100 == 60 {
			if err := n.Snapshot(); err != nil {
				t.Fatal(err)
			}
		}
	}
	restart(200)
	// A new snapshot takes the place of the damaged one by itself.
	testwait.Eventually(t, func() error { return n.SoundSnapshots(2) })
	restart(200)
	// With destroyed keys the older snapshots go, too, and the log before them.
	c.Write(put("key", key))
	shred(t, c, dirs)
	restart(200)
}
