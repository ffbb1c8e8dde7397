//go:build accept && linux

package availability

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A leader with syncs of 8 seconds kept leading, without an alarm.
func TestSlowLeaderHandsOver(t *testing.T) {
	testsize.Alone(t)
	for _, seconds := range []time.Duration{2, 4, 8}[:testsize.Rounds(3, 1)] {
		t.Run(fmt.Sprint(seconds*time.Second), func(t *testing.T) {
			c := harness.Start(t, harness.Options{Lossy: true})
			c.AwaitVoters()
			slow := c.Leader()
			other := c.Others(slow)[0]
			k := c.PinnedClient(other)
			began := time.Now()
			slow.Disk.DelaySync(seconds * time.Second)
			defer slow.Disk.DelaySync(0)
			testwait.Within(t, testsize.Deadline(t, 45*time.Second), func() error { return writeWithin(t.Context(), k, 2*time.Second) })
			harness.Report(t, "45 s", "with syncs of %d s, a write took under 2 s after %.0f s", seconds, time.Since(began).Seconds())
			awaitMatch(t, "ALARM +"+slow.ID+" has a slow disk", status(c, other))

			slow.Disk.DelaySync(0)
			testwait.Within(t, patience, func() error {
				_ = writeWithin(t.Context(), k, time.Minute)
				_, _ = read(t, c.PinnedClient(slow)) // its audit log syncs too
				if text, err := status(c, other)(); err != nil || strings.Contains(text, "slow disk") {
					return fmt.Errorf("%s (%v)", text, err)
				}
				return nil
			})
		})
	}
}

func TestSlowDisksDoNotMakeLeadershipFlap(t *testing.T) {
	testsize.FullOnly(t, "it watches a cluster for ten minutes")
	t.Parallel()
	c := harness.Start(t, harness.Options{Lossy: true, Configure: func(n *harness.Node) { n.Configure(fmt.Sprintf("datacenter = %q", "dc-"+n.ID)) }})
	c.AwaitVoters()
	c.Run("", "operator", "prefer", "dc-"+c.Leader().ID)
	logged := func(message string) (count int) {
		for _, n := range c.Nodes {
			text, err := os.ReadFile(n.Log)
			must(t, err)
			count += strings.Count(string(text), `"`+message+`"`)
		}
		return count
	}
	electedBefore, k := logged("elected"), c.Client()
	for _, n := range c.Nodes {
		n.Disk.DelaySync(1200 * time.Millisecond)
		defer n.Disk.DelaySync(0)
	}
	l := load.Start(1, func(ctx context.Context, _, _ int) error {
		sleep.For(ctx, time.Second)
		return writeWithin(ctx, k, time.Minute)
	})
	<-time.After(10 * time.Minute)
	l.Stop()
	transfers, elections := logged("transferring leadership"), logged("elected")-electedBefore
	harness.Report(t, "at most 3 transfers", "%d transfers and %d elections; %d writes succeeded, and %d failed", transfers, elections, l.Done(), len(l.Failures()))
	if transfers > 3 || len(l.Failures()) > 0 {
		t.Errorf("%d transfers, and these failures: %v", transfers, l.Failures())
	}
}

func writeWithin(ctx context.Context, k *client.Client, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	_, err := k.KV("").Put(ctx, "x", client.Bytes([]byte("v")))
	return err
}
