package scenarios_test

import (
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func auditKeys(s *scenario.Stage) []audit.PublicKey {
	s.Helper()
	keys, err := audit.ParseKeys([]byte(s.Op(engine.Read, "sys/audit-key", "").Text("keys")))
	if err != nil {
		s.Fatal(err)
	}
	return keys
}

func signCheckpoint(s *scenario.Stage) {
	s.Helper()
	s.Must(engine.Write, "sys/audit-checkpoint", new(conclavev1.Nothing))
}

// readAnchor verifies the log, and returns its newest checkpoint.
func readAnchor(s *scenario.Stage, keys []audit.PublicKey) *audit.Anchor {
	s.Helper()
	reports, err := audit.VerifyAll([]string{s.AuditDir}, audit.Trust{Keys: keys})
	if err != nil || reports[0].Bad != nil {
		s.Fatalf("the log does not verify: %v, %+v", err, reports)
	}
	return reports[0].Anchor
}

func TestCheckpointsFollowActivity(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		keys := auditKeys(s)
		s.Run()
		defer s.RunJobs("audit-checkpoints")()
		expect := func(when string, wait time.Duration, sequence, entries uint64) {
			t.Helper()
			before := s.Node.Index()
			<-time.After(wait)
			if got := readAnchor(s, keys).Sequence; got != sequence || s.Node.Index()-before != entries {
				t.Fatalf("%s: checkpoint %d, and %d new Raft entries", when, got, s.Node.Index()-before)
			}
		}
		expect("after a minute", 70*time.Second, 1, 1)
		expect("while idle", 5*time.Minute, 1, 0)
		s.Op(engine.Read, "sys/mounts", "")
		expect("after a read", time.Minute, 2, 1)
		expect("after an idle hour", 62*time.Minute, 3, 1)
	})
}

func TestRekeyReplacesTheCheckpointKey(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	signCheckpoint(s)
	s.Rekey(s.Init.Shares)
	signCheckpoint(s)
	keys := auditKeys(s)
	if len(keys) != 2 || !keys[0].Retired.IsZero() || keys[1].Retired.IsZero() {
		t.Fatalf("%d keys after a rekey", len(keys))
	}
	if a := readAnchor(s, keys); a.Sequence != 2 || a.Key != keys[0].ID() {
		t.Errorf("the newest checkpoint is %+v", a)
	}
}

func TestRestoredClusterHasThePublicKeysOfItsSource(t *testing.T) {
	t.Parallel()
	source := scenario.New(t).Unseal()
	signCheckpoint(source)
	target := scenario.NewWithID(t, "othercluster").Unseal()
	signCheckpoint(target)
	if _, err := target.Restore(source.Snapshot(), false, source.Init.Shares[:2]...); err != nil {
		t.Fatal(fault.Detail(err))
	}
	signCheckpoint(target)
	keys := auditKeys(target)
	if readAnchor(source, keys).Key == readAnchor(target, keys).Key {
		t.Error("the signing key was restored")
	}
}

// A follower cluster can write only its own records.
func TestFollowerClusterSignsCheckpoints(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.CommitDirectly(func(tx *state.Tx) error { tx.PutOpen(state.OpenPassive, []byte("it follows")); return nil })
		s.Run()
		defer s.RunJobs("audit-checkpoints")()
		<-time.After(70 * time.Second)
		if a := readAnchor(s, auditKeys(s)); a.Sequence != 1 {
			t.Errorf("the newest checkpoint is %+v", a)
		}
	})
}
