package core_test

import (
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *stage) auditKeys() []audit.PublicKey {
	s.Helper()
	keys, err := audit.ParseKeys([]byte(s.op(engine.Read, "sys/audit-key", "").text("keys")))
	if err != nil {
		s.Fatal(err)
	}
	return keys
}

func (s *stage) signCheckpoint() {
	s.Helper()
	s.must(engine.Write, "sys/audit-checkpoint", new(conclavev1.Nothing))
}

// anchor verifies the log, and returns its newest checkpoint.
func (s *stage) anchor(keys []audit.PublicKey) *audit.Anchor {
	s.Helper()
	reports, err := audit.VerifyAll([]string{s.AuditDir}, audit.Trust{Keys: keys})
	if err != nil || reports[0].Bad != nil {
		s.Fatalf("the log does not verify: %v, %+v", err, reports)
	}
	return reports[0].Anchor
}

func TestCheckpointsFollowActivity(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		keys := s.auditKeys()
		s.Run()
		defer s.RunJobs("audit-checkpoints")()
		expect := func(when string, wait time.Duration, sequence, entries uint64) {
			t.Helper()
			before := s.Node.Index()
			<-time.After(wait)
			if got := s.anchor(keys).Sequence; got != sequence || s.Node.Index()-before != entries {
				t.Fatalf("%s: checkpoint %d, and %d new Raft entries", when, got, s.Node.Index()-before)
			}
		}
		expect("after a minute", 70*time.Second, 1, 1)
		expect("while idle", 5*time.Minute, 1, 0)
		s.op(engine.Read, "sys/mounts", "")
		expect("after a read", time.Minute, 2, 1)
		expect("after an idle hour", 62*time.Minute, 3, 1)
	})
}

func TestRekeyReplacesTheCheckpointKey(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.signCheckpoint()
	s.rekeyBy(s.Init.Shares)
	s.signCheckpoint()
	keys := s.auditKeys()
	if len(keys) != 2 || !keys[0].Retired.IsZero() || keys[1].Retired.IsZero() {
		t.Fatalf("%d keys after a rekey", len(keys))
	}
	if a := s.anchor(keys); a.Sequence != 2 || a.Key != keys[0].ID() {
		t.Errorf("the newest checkpoint is %+v", a)
	}
}

func TestRestoredClusterHasThePublicKeysOfItsSource(t *testing.T) {
	t.Parallel()
	source := setUp(t).unseal()
	source.signCheckpoint()
	target := setUpCluster(t, "othercluster").unseal()
	target.signCheckpoint()
	if _, err := target.restore(source.archive(), false, source.Init.Shares[:2]...); err != nil {
		t.Fatal(fault.Detail(err))
	}
	target.signCheckpoint()
	keys := target.auditKeys()
	if source.anchor(keys).Key == target.anchor(keys).Key {
		t.Error("the signing key was restored")
	}
}

func TestNoCheckpointsBesideOlderNodes(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.setFormat(2)
	if _, err := s.as("", engine.Write, "sys/audit-checkpoint", ""); !fault.Is(err, fault.Precondition) {
		t.Errorf("got %v", err)
	}
}

// A follower cluster can write only its own records.
func TestFollowerClusterSignsCheckpoints(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		s.commitDirectly(func(tx *state.Tx) error { tx.PutOpen(state.OpenPassive, []byte("it follows")); return nil })
		s.Run()
		defer s.RunJobs("audit-checkpoints")()
		<-time.After(70 * time.Second)
		if a := s.anchor(s.auditKeys()); a.Sequence != 1 {
			t.Errorf("the newest checkpoint is %+v", a)
		}
	})
}
