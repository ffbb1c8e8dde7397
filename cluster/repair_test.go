package cluster_test

import (
	"context"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// hashicorp/raft#696: a transfer to a member that lags is given up while it waits for that member's
// replication, which then ends with the term. When the leader leads again, it believes that the
// transfer is still under way. Raft gets stuck at random, in every second round, so the test goes
// on until it has. That leaves a goroutine behind, so the time here is real.
func TestInterruptedTransferIsForgotten(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	const election = 300 * time.Millisecond
	c := clustertest.New(t, 3, func(cfg *cluster.Config) { cfg.Election = election })
	for end := time.Now().Add(90 * time.Second); time.Now().Before(end); {
		leader, lagging := c.Leader(), c.Followers()[0]
		before := leader.Raft()
		release := c.Net.Hold(wiretest.Lane{From: lagging.ID, To: leader.ID, Protocol: wire.Messages, Kind: wiretest.Answers})
		c.Write(put("x", "1"))
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 10*election) // a stuck leader never starts it
			_, _ = leader.Transfer(ctx, lagging.ID)
			cancel()
		}
		resume := c.Pause(leader)
		<-time.After(3 * election)
		resume()
		expect(t, leader, "x", "1")
		leader.Stand(t.Context())
		<-time.After(election)
		c.Write(put("x", "2"))
		release()
		if leader.Raft() != before {
			expect(t, leader, "x", "2")
			return
		}
	}
	t.Error("no leader has replaced its stuck Raft")
}
