package cluster_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// testHolder keeps the hold in one record, which a confirmation changes.
type testHolder struct{}

var (
	heldName     = fsm.Open("held")
	confirmation = put("held", "confirmed")
)

func withHold(cfg *cluster.Config) { cfg.Holder = testHolder{} }

func (testHolder) Noticed(cluster.Divergence) {}
func (testHolder) IsHeld(s *fsm.State) bool   { return isHeld(s) }

func (testHolder) Hold(_ *fsm.State, d cluster.Divergence) (fsm.Txn, error) {
	return put("held", fmt.Sprintf("after %d, keeping %s: %v", d.Fork, d.Sides[0].Member, d.Oriented)), nil
}

func isHeld(s *fsm.State) bool {
	r, found := s.Get(heldName)
	return found && string(r.Value) != "confirmed"
}

func divergenceAlarm(n *clustertest.Node) string {
	for _, alarm := range n.ActiveAlarms() {
		if alarm.ID == "divergence" {
			return alarm.Message
		}
	}
	return ""
}

func hasDivergenceAlarm(n *clustertest.Node) bool { return divergenceAlarm(n) != "" }

func frequentSnapshots(cfg *cluster.Config) {
	cfg.Tune(func(r *raft.Config) { r.SnapshotThreshold, r.SnapshotInterval, r.TrailingLogs = 20, 3*time.Second, 5 })
}

// recoverAlone does what 'conclave operator recover' and 'confirm' do.
func recoverAlone(t *testing.T, c *clustertest.Cluster, survivor *clustertest.Node) {
	t.Helper()
	txn := put("held", "confirmed")
	for _, n := range c.Nodes {
		if n.ID != survivor.ID && isOriginal(n) {
			txn.Changes = append(txn.Changes, clustertest.Removal(n.ID)...)
		}
	}
	end, err := survivor.Position()
	if err == nil {
		err = survivor.Recover(t.Context(), end, txn)
	}
	if err != nil {
		t.Fatal(err)
	}
}

// rollback is a cluster of which two nodes return with old disks.
type rollback struct {
	*clustertest.Cluster
	t        *testing.T
	good     *clustertest.Node
	reverted []*clustertest.Node
	backups  []clustertest.Backup
	// fork is the last index in the backups.
	fork uint64
}

// newRollback backs up n2 and n3 at the same index.
func newRollback(t *testing.T, options ...func(*cluster.Config)) *rollback {
	r := &rollback{t: t, Cluster: clustertest.New(t, 3, append(options, withHold)...)}
	r.good, r.reverted = r.Nodes[0], r.Nodes[1:]
	r.Write(put("password", "leaked"))
	for _, n := range r.Nodes {
		expect(t, n, "password", "leaked")
	}
	r.fork = r.good.FSM.State().Index()
	for _, n := range r.Nodes { // or two could elect a leader while the first is stopping
		r.Net.Leave(n.Address)
	}
	for _, n := range r.Nodes {
		r.Kill(n)
	}
	for _, n := range r.reverted {
		r.backups = append(r.backups, r.BackUp(n))
	}
	for _, n := range r.Nodes {
		r.Start(n)
	}
	return r
}

func (r *rollback) writeMany(value string, count int) {
	for range count {
		r.Write(put("password", value))
	}
}

func (r *rollback) elect(times int) {
	for range times {
		testwait.Eventually(r.t, func() error {
			_, err := r.Leader().Transfer(r.t.Context(), "")
			return err
		})
	}
}

// revert replaces the password, and restarts the two nodes with their backups, cut off from n1.
func (r *rollback) revert(writes int) {
	r.writeMany("replaced", writes)
	expect(r.t, r.good, "password", "replaced")
	r.Net.Isolate(r.good.ID)
	r.restartFromBackups()
}

func (r *rollback) restartFromBackups() {
	for i, n := range r.reverted {
		r.Revert(n, r.backups[i])
	}
	time.Sleep(5 * time.Second)
	for _, n := range r.reverted {
		r.Start(n)
	}
}

// reconnectWithoutComparisons lets the nodes meet as if the leader ran an older version.
func (r *rollback) reconnectWithoutComparisons() {
	r.Net.Hold(wiretest.Lane{Protocol: cluster.ComparisonProtocol})
	for _, n := range r.reverted {
		r.Net.Uncut(r.good.ID, n.ID)
	}
}

// expectUntouched checks that n1 keeps its log and its state, and serves nothing.
func (r *rollback) expectUntouched(reconnect func()) {
	r.t.Helper()
	time.Sleep(time.Second)
	end, _ := r.good.Position()
	last, _ := r.good.LogEntry(end.Index)
	reconnect()
	time.Sleep(30 * time.Second)
	entry, _ := r.good.LogEntry(end.Index)
	stored, _ := r.good.FSM.State().Get(fsm.Open("password"))
	if now, _ := r.good.Position(); now != end || !entry.AppendedAt.Equal(last.AppendedAt) || string(stored.Value) != "replaced" {
		r.t.Fatalf("n1 has replaced applied entries: its log ended at %v and ends at %v, and the password is %q", end, now, stored.Value)
	}
	if _, err := get(r.t, r.good, "password"); err == nil {
		r.t.Error("n1 serves reads")
	}
	if !hasDivergenceAlarm(r.good) {
		r.t.Errorf("n1 has only the alarms %q", r.good.Alarms())
	}
}

func (r *rollback) awaitAlarm(n *clustertest.Node, parts ...string) {
	r.t.Helper()
	testwait.Eventually(r.t, func() error {
		for _, part := range parts {
			if !strings.Contains(divergenceAlarm(n), part) {
				return fmt.Errorf("the alarm of %s lacks %q: %q", n.ID, part, n.Alarms())
			}
		}
		return nil
	})
}

func (r *rollback) expectHold() {
	r.t.Helper()
	awaitHold(r.t, r.reverted...)
}

func inVirtualTime(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	synctest.Test(t, test)
}

// Two reverted nodes elected each other, and the third deleted entries that it had applied.
func TestRevertedMajorityIsHeld(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	for name, test := range map[string]struct{ goodTerms, revertedTerms, revertedWrites int }{
		"equal terms":                           {0, 0, 1},
		"the reverted side has the higher term": {0, 3, 1},
		"the good side has the higher term":     {3, 0, 1},
		"the reverted side has the longer log":  {0, 0, 30},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T) {
				r := newRollback(t)
				r.elect(test.goodTerms)
				r.revert(10)
				r.elect(test.revertedTerms)
				r.writeMany("other", test.revertedWrites)
				r.expectUntouched(r.Net.Heal)
				r.expectHold()
				held, _ := r.Leader().FSM.State().Get(heldName)
				if text := string(held.Value); !strings.HasPrefix(text, fmt.Sprint("after ", r.fork, ", ")) || strings.Contains(text, "n1") {
					t.Errorf("the backups end at %d, and the hold is %q", r.fork, text)
				}
				r.awaitAlarm(r.good, "n1 has the writes from before the restore", "'conclave operator recover' on n1", "operator confirm")
				r.awaitAlarm(r.Leader(), "n1 has the writes from before the restore", "'conclave operator recover' on n1", "operator confirm")
			})
		})
	}
}

func TestAppliedEntriesAreNotReplaced(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t)
		r.revert(10)
		r.elect(2)
		r.expectUntouched(r.reconnectWithoutComparisons)
	})
}

// Raft takes entries with the same index and term for the same entry, and appended to them.
func TestEntriesOfAReusedTermAreRejected(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t)
		r.revert(3)
		for end, _ := r.good.Position(); r.Leader().Term() != end.Term; { // after a split vote
			if r.Leader().Term() < end.Term {
				r.elect(1)
			} else {
				r.restartFromBackups()
			}
		}
		r.writeMany("other", 10)
		r.expectUntouched(r.reconnectWithoutComparisons)
	})
}

// A node that had restarted took all entries after its snapshot for uncommitted.
func TestAppliedPositionSurvivesARestart(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t)
		r.revert(10)
		r.elect(2)
		r.Kill(r.good)
		r.Start(r.good)
		r.expectUntouched(r.Net.Heal)
		r.expectHold()
	})
}

// A snapshot replaces the state without deleting a single entry.
func TestSnapshotOfAnotherHistoryIsRejected(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t, frequentSnapshots)
		r.revert(3)
		for range 4 {
			r.writeMany("other", 25)
			time.Sleep(7 * time.Second)
		}
		r.elect(2)
		r.expectUntouched(r.reconnectWithoutComparisons)
	})
}

// The reverted side sends nothing to a node that joined after the backups.
func TestNodeUnknownToTheRevertedSideReportsIt(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t)
		r.Kill(r.good)
		r.good = r.Join("n4.1")
		r.revert(3)
		r.Leader()
		r.Net.Heal()
		r.expectHold()
	})
}

// The reverted nodes won about half of the elections against a running node with the whole log.
func TestStartingVotersDeferToANewerLog(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t)
		r.revert(3)
		r.Net.Heal()
		resume := r.Net.Hold(wiretest.Lane{From: r.good.ID, Protocol: wire.Messages, Kind: wiretest.Requests})
		time.Sleep(6 * time.Second)
		resume()
		time.Sleep(20 * time.Second)
		for _, n := range r.Nodes {
			if hasDivergenceAlarm(n) {
				t.Fatalf("the reverted nodes have elected each other: %s", divergenceAlarm(n))
			}
			expect(t, n, "password", "replaced")
		}
	})
}

// A voter with a newer log that cannot win must not keep the others from electing a leader.
func TestStartingVotersDoNotDeferForLong(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t)
		r.revert(3)
		r.Net.Heal()
		r.Net.Hold(wiretest.Lane{From: r.good.ID, Protocol: wire.Messages, Kind: wiretest.Requests})
		r.expectHold()
	})
}

func TestConfirmationSettlesADivergence(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t)
		r.revert(3)
		r.Leader()
		r.Net.Heal()
		r.expectHold()
		r.Write(confirmation)
		for _, n := range slices.Concat([]*clustertest.Node{r.good}, r.Nodes) {
			r.Kill(n)
			r.Start(n)
			time.Sleep(20 * time.Second)
			if isHeld(r.Leader().FSM.State()) {
				t.Fatalf("the cluster is on hold again after a restart of %s", n.ID)
			}
		}
		r.awaitAlarm(r.good, "an operator has confirmed the history of n2, n3")
		r.awaitAlarm(r.Leader(), "an operator has discarded the history of n1")
		r.Remove(r.good.ID)
		expect(t, r.Join("n1.2"), "password", "leaked")
		testwait.Eventually(t, func() error {
			if alarm := divergenceAlarm(r.Leader()); alarm != "" {
				return fmt.Errorf("the alarm remains: %s", alarm)
			}
			return nil
		})
	})
}

func TestRecoverySettlesADivergence(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t)
		r.revert(3)
		r.Leader()
		r.Net.Heal()
		r.expectHold()
		time.Sleep(time.Second)
		for _, n := range r.Nodes {
			r.Kill(n)
		}
		r.Start(r.good)
		time.Sleep(time.Second)
		if d, known := r.good.Divergence(); !known || !d.Oriented || d.Sides[0].Member != r.good.ID {
			t.Fatalf("after a restart, n1 knows %+v", d)
		}
		recoverAlone(t, r.Cluster, r.good)
		expect(t, r.good, "password", "replaced")
		expect(t, r.Join("n4.1"), "password", "replaced")
		for _, n := range r.reverted {
			r.Start(n)
		}
		time.Sleep(30 * time.Second)
		expect(t, r.good, "password", "replaced")
		if isHeld(r.good.FSM.State()) || hasDivergenceAlarm(r.good) {
			t.Errorf("the removed nodes have put the cluster on hold again: %q", r.good.Alarms())
		}
	})
}

// The operator gives the reverted nodes other disks again. The writes of their history are lost all
// the same.
func TestDivergenceIsReportedAfterItsDisksAreGone(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t)
		r.revert(3)
		r.Leader()
		r.Net.Heal()
		r.expectHold()
		r.restartFromBackups()
		r.expectHold()
		r.Write(confirmation)
		for _, n := range r.Nodes {
			expect(t, n, "password", "replaced")
		}
	})
}

// The alarm told each node without a quorum to recover itself, also one that lagged.
func TestDivergenceAlarmNamesTheNewestLog(t *testing.T) {
	testsize.Heavy(t)
	inVirtualTime(t, func(t *testing.T) {
		r := newRollback(t)
		lagging := r.Join("n4.1")
		r.Write(put("password", "changed"))
		expect(t, lagging, "password", "changed")
		r.Kill(lagging)
		r.revert(3)
		r.Leader()
		r.Net.Heal()
		r.Start(lagging)
		r.awaitAlarm(lagging, "To keep the history of n4, stop all other nodes and run 'conclave operator recover' on n1")
		r.Kill(r.good)
		time.Sleep(time.Minute)
		if newest := lagging.NewestOfHistory(); newest != r.good.ID {
			t.Errorf("after n1 has stopped, the newest log is that of %s", newest)
		}
	})
}
