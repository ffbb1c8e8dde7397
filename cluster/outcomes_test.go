package cluster_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestFormerLeaderLearnsTheOutcomeFromItsLog(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	for name, want := range map[string]struct{ delivered, compacted bool }{
		"the entry reached the followers": {delivered: true},
		"the entry was discarded":         {},
		"a snapshot hides the entry":      {delivered: true, compacted: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(cfg *cluster.Config) { cfg.Tune(func(r *raft.Config) { r.TrailingLogs = 2 }) })
				old, rest := c.Leader(), c.Followers()
				if want.delivered {
					c.Net.Hold(wiretest.Lane{To: old.ID})
					time.AfterFunc(100*time.Millisecond, func() { c.Net.Isolate(old.ID) })
				} else {
					c.Net.Isolate(old.ID)
				}
				txn := put("x", "1")
				txn.Guards = []fsm.Guard{old.FSM.State().SameTerm()}
				_, err := old.Propose(t.Context(), txn)
				entry, ok := errors.AsType[*cluster.Undecided](err)
				if !ok || !fault.Is(err, fault.Unknown) {
					t.Fatalf("the isolated leader returns %v", err)
				}
				isolated, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				if _, _, err := entry.Await(isolated); err == nil {
					t.Fatal("the isolated node claims to know the outcome")
				}
				stored, exists := c.Leader().FSM.State().Get(fsm.Open("x"))
				if exists != want.delivered {
					t.Fatalf("the record exists: %v", exists)
				}
				for range 3 { // the log reaches back to the snapshot before the newest
					for range 20 {
						c.Write(put("x", "2")) // the state no longer shows the outcome
					}
					if time.Sleep(time.Second); want.compacted {
						if err := errors.Join(rest[0].Snapshot(), rest[1].Snapshot()); err != nil {
							t.Fatal(err)
						}
					}
				}
				c.Net.Heal()
				healed, cancel := context.WithTimeout(t.Context(), time.Minute)
				defer cancel()
				revision, committed, err := entry.Await(healed)
				switch {
				case healed.Err() != nil, (err != nil) != want.compacted:
					t.Errorf("after the partition: %v", err)
				case err == nil && (committed != exists || revision != stored.Revision):
					t.Errorf("committed: %v at %d, but the record was written at %d", committed, revision, stored.Revision)
				}
			})
		})
	}
}
