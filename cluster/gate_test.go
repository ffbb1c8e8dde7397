package cluster_test

import (
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// An entry can be committed after the gate has admitted the request that replaces it.
func TestRaftCannotDeleteAppliedEntries(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		c := clustertest.New(t, 3)
		follower := c.Followers()[0]
		c.Write(put("x", "1"))
		expect(t, follower, "x", "1")
		applied := follower.FSM.State().Index()
		if err := follower.DeleteEntries(applied, applied+10); err == nil {
			t.Fatal("Raft has deleted an applied entry")
		}
		if err := follower.Snapshot(); err != nil {
			t.Fatal(err)
		}
		if err := follower.DeleteEntries(1, applied); err != nil {
			t.Errorf("a compaction fails: %v", err)
		}
	})
}

// The log cannot contradict an entry that it no longer has.
func TestCompactedEntriesAreComparedWithTheLeader(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t, frequentSnapshots)
		for range 3 {
			r.writeMany("replaced", 25)
			<-time.After(7 * time.Second)
		}
		r.revert(1)
		leader := r.Leader()
		end, _ := leader.Position()
		if _, found := r.good.LogEntry(end.Index); found {
			t.Fatalf("n1 still has entry %d", end.Index)
		}
		r.Net.Heal()
		request := &raft.AppendEntriesRequest{Term: max(end.Term, r.good.Term()), PrevLogEntry: end.Index, PrevLogTerm: end.Term}
		if r.good.Admit(t.Context(), leader.ID, request) == nil {
			t.Error("n1 admits entries of another history")
		}
	})
}
