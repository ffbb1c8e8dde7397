//go:build accept && linux

package foundation

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// losePower runs rounds in which all nodes lose power at once under writes, until a node does not
// start again or an acknowledged write is missing. In each round, up to ballast
// values of 64 KiB are written besides.
func losePower(t *testing.T, rounds, ballast int, o harness.Options) (writes int, loss error) {
	o.Lossy = true
	c := harness.Start(t, o)
	w := load.NewWrites(c.Client().KV(""))
	dice := rand.New(rand.NewPCG(1, 1))
	for round := range rounds {
		l := load.Start(8, w.Do)
		pinned, stopPinned := startPinnedWriters(t, c, w)
		pinned.awaitEveryNode(t)
		stop := func() {}
		if ballast > 0 {
			kv, value := c.Client().KV(""), client.Bytes(make([]byte, 64<<10))
			large := load.Start(1, func(ctx context.Context, _, _ int) error {
				_, err := kv.Put(ctx, "ballast", value)
				return err
			})
			stop = large.Stop
			awaitProgress(t, large, ballast-round*37%ballast)
		}
		awaitProgress(t, l, 200)
		for _, n := range c.Nodes {
			n.Kill()
		}
		l.Stop()
		stopPinned()
		stop()
		// In every other round some of what was not synced has reached the disk all the same.
		var survives func() bool
		if round%2 == 1 {
			survives = func() bool { return dice.IntN(2) == 0 }
		}
		for _, n := range c.Nodes {
			if err := n.Disk.LosePower(survives); err != nil {
				t.Fatal(err)
			}
			n.Start()
		}
		for _, n := range c.Nodes {
			if !starts(t, n) {
				return w.Acknowledged(), fmt.Errorf("%s does not start after round %d", n.ID, round+1)
			}
		}
		if err := c.TryUnseal(); err != nil {
			return w.Acknowledged(), fmt.Errorf("the cluster does not open after round %d: %w", round+1, err)
		}
		c.AwaitReady()
		missing, err := w.Lost(long(t), c.Client().KV(""))
		if err != nil {
			t.Fatal(err)
		}
		if len(missing) > 0 {
			return w.Acknowledged(), fmt.Errorf("%d acknowledged writes are lost in round %d", len(missing), round+1)
		}
	}
	mustKeep(t, c, w)
	return w.Acknowledged(), nil
}

// starts waits until a node has opened its data or has ended.
func starts(t *testing.T, n *harness.Node) bool {
	testwait.Within(t, 2*time.Minute, func() error {
		if _, page, _ := n.Get("/metrics"); n.Running() && !strings.Contains(page, "conclave_applied_index") {
			return fmt.Errorf("%s has not opened its data", n.ID)
		}
		return nil
	})
	return n.Running()
}

// A new folder has to be synced as well as the files in it, or its name is lost. After a restart
// the state is empty until a leader reports how far the log counts, which is no missing cluster.
func TestLossOfPower(t *testing.T) {
	t.Parallel()
	rounds := testsize.Rounds(20, 2)
	writes, loss := losePower(t, rounds, 0, harness.Options{})
	if loss != nil {
		t.Fatal(loss)
	}
	harness.Report(t, "none lost in 20 rounds", "%d writes over %d losses of power of all nodes, 0 lost", writes, rounds)
}

// The test above can fail: without fsync it does.
func TestLossOfPowerWithoutSync(t *testing.T) {
	t.Parallel()
	o := harness.Options{Build: harness.Build{Instrumented: true}, Env: []string{"CONCLAVE_OFF=fsync"}}
	if writes, loss := losePower(t, 3, 0, o); loss == nil {
		t.Errorf("all %d writes are there although nothing was synced", writes)
	}
}

// Large values keep entries moving from the journal into bolt, and take the journal round, so that
// the power fails in the midst of that. They also cause snapshots, whose own folder was not synced:
// a node then had neither the snapshot nor the log before it.
func TestLossOfPowerWhileTheJournalMoves(t *testing.T) {
	t.Parallel()
	rounds := testsize.Rounds(20, 2)
	writes, loss := losePower(t, rounds, 80, harness.Options{})
	if loss != nil {
		t.Fatal(loss)
	}
	harness.Report(t, "none lost in 20 rounds", "%d writes over %d losses of power of all nodes with the journal, 0 lost", writes, rounds)
}

// The newest writes rest on the journal: without its syncs they are lost, although bolt syncs.
func TestLossOfPowerWithoutJournalSync(t *testing.T) {
	t.Parallel()
	o := harness.Options{Build: harness.Build{Instrumented: true}, Env: []string{"CONCLAVE_OFF=journal-sync"}}
	if writes, loss := losePower(t, 3, 0, o); loss == nil {
		t.Errorf("all %d writes are there although the journal was never synced", writes)
	}
}
