package lifecycle_test

import (
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

func (m *model) expect(got any, parts ...string) {
	m.Helper()
	service{m.Stage}.expect(got, parts...)
}

func (m *model) listed() any { return m.Op(engine.Read, "sys/variables/web/shop/prod", "") }

func (m *model) custom() any {
	return m.Op(engine.Read, "secret/metadata/"+modelSecret, "")["metadata"]
}

func TestAnIdlePasswordOutlastsOverlap(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*model){
		"in place": func(m *model) {
			m.expect(m.Write(modelSchedule+"/schedule", `{"rotator": "database"}`), "idle account shop_b")
		},
		"stopped": func(m *model) { m.Op(engine.Delete, modelSchedule, "") },
	} {
		withSchedule(t, name, func(s *scheduled) {
			m := newModel(s, "database/overlap", "first-password")
			m.expect(m.listed(), "name:URL", "!unproven")
			end(m)
			m.expect(m.listed(), "status:unproven", "idle account shop_b", "--revoked")
			m.expect(m.RotationState(modelSecret), "unproven")
			m.Write(modelSchedule+"/control", `{"action": "revoked"}`)
			m.expect(m.listed(), "name:URL", "!unproven")
		})
	}
	withSchedule(t, "after a leak", func(s *scheduled) {
		m := newModel(s, "database/overlap", "first-password")
		m.Write(modelSchedule+"/schedule", `{"rotator": "database"}`)
		m.issuer.rotator, m.issuer.accepted[""] = "database", "first-password"
		m.happen("leak")
		for m.work(true, true) {
		}
		m.expect(m.listed(), "status:leaked", "idle account shop_b")
		m.expect(m.RotationState(modelSecret)["proof"], "Not revoked", "shop_b")
	})
	withSchedule(t, "without the SQL", func(s *scheduled) {
		m := &model{scheduled: s}
		s.Write("sys/variables/web/shop/prod", `{"set": [{"name": "URL", "value": %q}]}`, "postgres://shop:"+"first-password@db.example/shop")
		s.Write(modelSchedule+"/schedule", `{"rotator": "database/overlap", "worker": "web/rotator"}`)
		s.Op(engine.Delete, modelSchedule, "")
		m.expect(m.listed(), "name:URL", "!unproven")
	})
}

func TestAWrittenBackPasswordKeepsItsProofUntilACheck(t *testing.T) {
	t.Parallel()
	withSchedule(t, "kv restore", func(s *scheduled) {
		m := newModel(s, "database", "first-password")
		var saved *engine.Record
		m.CommitDirectly(func(tx *state.Tx) (err error) {
			kv, _ := m.Services.Mounts.Of(tx.View, "secret/"+modelSecret)
			saved, _, err = tx.Get(kv.Prefix + modelSecret)
			tx.Put(kv.Prefix+modelSecret, saved)
			return err
		})
		m.settle()
		m.CommitDirectly(func(tx *state.Tx) error { // as "kv restore" of 0.7.0 did
			kv, _ := m.Services.Mounts.Of(tx.View, "secret/"+modelSecret)
			return kv.Engine.Restorer.Apply(&engine.Call{Path: modelSecret, Now: m.Node.Now(), Tx: tx.Below(kv.Prefix)}, saved)
		})
		m.expect(m.listed(), "status:rotation-failed", "version 1, which its issuer has rejected")
		m.issuer.accepted[""] = "first-password" // an administrator resets it
		for m.work(true, true) {
		}
		m.expect(m.listed(), "status:unproven", "!has rejected")
	})
}

// A restore, an undelete and a rollback made a password current that a worker had seen rejected.
func TestARevokedPasswordDoesNotComeBack(t *testing.T) {
	t.Parallel()
	for _, rotator := range []string{"database", "database/overlap", "vendor"} {
		withSchedule(t, rotator, func(s *scheduled) {
			const data, revoked = "secret/data/" + modelSecret, "version 1 of secret/" + modelSecret + " is revoked"
			m := newModel(s, rotator, "first-password")
			saved := m.Snapshot()
			m.settle()
			_, err := m.RestoreWith(&snapshot.Request{Secret: "secret/" + modelSecret}, saved)
			m.expect(err, "in the snapshot is revoked")
			m.expect(m.MustRestore(&snapshot.Request{IncludeDestroyed: true}, saved), "in the snapshot is revoked")
			m.Rejects(engine.Write, "secret/undelete/"+modelSecret, `{"versions": [1]}`, revoked)
			m.Rejects(engine.Patch, data, `{"data": {"value": "first-password"}}`, revoked)
			m.Op(engine.Delete, modelSchedule, "")
			m.Rejects(engine.Patch, data, `{"data": {"value": "first-password"}}`, revoked)

			working := m.stored("current").Value
			m.Op(engine.Patch, data, `{"data": {"value": "a-typo"}}`)
			m.Op(engine.Patch, data, fmt.Sprintf(`{"data": {"value": %q}}`, working))
		})
	}
}

func TestRotationsSurviveMetadataWrites(t *testing.T) {
	t.Parallel()
	withSchedule(t, "database", func(s *scheduled) {
		m := newModel(s, "database", "first-password")
		m.settle()
		m.Write("secret/metadata/"+modelSecret, `{"custom_metadata": {"rotation_period": "mine", "account": "mine"}}`)
		m.Write("secret/metadata/"+modelSecret, `{"custom_metadata": {"ticket": "OPS-1"}}`)
		m.expect(m.custom(), "rotation_worker:web/rotator/prod", "rotation_verified:*", "retired_version:1", "rejected_by:*", "OPS-1", "!mine")
		m.Write("secret/metadata/"+modelSecret, `{"custom_metadata": {"rotation_worker": "", "rotation_verified": ""}}`)
		m.expect(m.custom(), "retired_version:1", "!rotation_worker")
		m.pass(time.Minute)
		for m.work(true, true) {
		}
		m.expect(m.custom(), "rotation_worker:web/rotator/prod", "rotation_verified:*")
	})
}

// The password that a program had kept passed for the replacement of a leaked one.
func TestAReturnedPasswordIsNoReplacement(t *testing.T) {
	t.Parallel()
	withSchedule(t, "database", func(s *scheduled) {
		m := newModel(s, "database", "first-password")
		m.Write("sys/variables/web/shop/prod/leaked", `{"names": "URL"}`)
		rotated := m.RotationState(modelSecret)["rotated"]
		m.Advance(time.Hour)
		m.CommitDirectly(func(tx *state.Tx) error {
			return hold.BeginTimelineIn(tx, hold.Loss{LostWrites: new(conclavev1.LostWrites)}, m.Node.Now())
		})
		in := &conclavev1.ClaimStepRequest{Secret: "secret/" + modelSecret, Host: "w1", Kept: `{"value": "kept-password"}`}
		step := m.worker.Must(engine.Write, workerSteps+"claim", in).(*conclavev1.RotationStep)
		m.expect(m.report(step, &stepReport{Issued: step.Pending}), "<nil>")
		m.expect(m.stored("current").Value, "kept-password")
		m.expect(m.RotationState(modelSecret), fmt.Sprint("rotated:", rotated))
		m.expect(m.listed(), "status:leaked", "is not replaced yet")
		m.expect(m.Op(engine.Read, "sys/variables/web/shop/prod/variables/URL", ""), "A leak mark from shortly before")
	})
}

func TestRestoreOfOneSecretNamesItsPendingValue(t *testing.T) {
	t.Parallel()
	withSchedule(t, "script", func(s *scheduled) {
		s.take("create set", &stepReport{})
		saved := s.Snapshot()
		other := scenario.NewWithID(s.TB, "othercluster").Unseal()
		service{s.Stage}.expect(other.MustRestore(&snapshot.Request{Secret: "secret/" + shopKey, Shares: s.Init.Shares}, saved), "pending value", "--sql")
	})
}

// The new cluster had the epoch in which the old one had last checked the password.
func TestARestoreAfterAFailoverAsksForACheck(t *testing.T) {
	t.Parallel()
	withSchedule(t, "script", func(s *scheduled) {
		s.complete()
		s.CommitDirectly(func(tx *state.Tx) error {
			return hold.BeginTimelineIn(tx, hold.Loss{LostWrites: new(conclavev1.LostWrites)}, s.Node.Now())
		})
		s.take("check", &stepReport{})
		next := s.Successor("newcluster")
		var err error
		if s.worker, err = tryEnroll(next, next.Op(engine.Write, "sys/apps/web/rotator/prod/identities/default/credential", "").Text("credential")); err != nil {
			t.Fatal(err)
		}
		s.claim("check")
	})
}
