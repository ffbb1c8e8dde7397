package cluster_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// hashicorp/raft#697: a leader that was cut off has entries that nobody else has. By the time it
// returns, the others have replaced these by a snapshot. Raft sends that without a pause, so the
// time here is real. A check of the log that each snapshot puts off never comes, so the first one
// sets its time.
func TestDivergentTailIsDropped(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	// A tail that does not reach the index of the snapshot is harmless, as in every second round.
	for dropped, round := false, 0; !dropped && !t.Failed(); round++ {
		if round == 20 {
			t.Fatal("no node has dropped its divergent tail")
		}
		t.Run(fmt.Sprint(round), func(t *testing.T) { dropped = returnWithATail(t) })
	}
}

// returnWithATail reports whether the former leader had to repair its log.
func returnWithATail(t *testing.T) (dropped bool) {
	var keeps atomic.Value // the node that keeps its log, which asks all the time
	keeps.Store("")
	c := clustertest.New(t, 3, func(cfg *cluster.Config) {
		id := cfg.ID
		cfg.Tune(func(r *raft.Config) {
			if r.TrailingLogs = 0; keeps.Load() == id {
				r.TrailingLogs = 1000
			}
		})
	})
	old := c.Leader()
	keeps.Store(old.ID)
	c.Kill(old)
	c.Start(old)
	testwait.Eventually(t, func() error { _, err := c.Leader().Transfer(t.Context(), old.ID); return err })

	before := old.Raft()
	c.Net.Isolate(old.ID)
	for range 2 { // as many entries as a new leader begins with
		go old.Propose(t.Context(), put("x", "never"))
		<-time.After(100 * time.Millisecond)
	}
	leader := c.Leader()
	if err := leader.Snapshot(); err != nil {
		t.Fatal(err)
	}
	c.Write(put("x", "1"))
	c.Write(put("x", "2"))
	c.Net.Heal()
	expect(t, old, "x", "2")
	if got := old.FSM.State().Digest(); got != leader.FSM.State().Digest() {
		t.Error("the states differ")
	}
	return old.Raft() != before
}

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
