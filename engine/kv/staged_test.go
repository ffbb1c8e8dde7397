package kv_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// stage writes a version whose value is its ID in uppercase.
func (s *store) stage(path, id string, labels ...string) error {
	_, err := s.Call(engine.Write, "data/"+path, &conclavev1.StagedPutRequest{Value: binary(strings.ToUpper(id)), VersionId: id, Stages: labels})
	return err
}

func (s *store) move(label, from, to string) error {
	_, err := s.Call(engine.Write, "data/a", &conclavev1.StagedMoveRequest{Stage: label, FromVersionId: from, ToVersionId: to})
	return err
}

func (s *store) succeeds(errs ...error) {
	s.t.Helper()
	for _, err := range errs {
		if err != nil {
			s.t.Fatal(err)
		}
	}
}

// wantLabels reads each version of the secret "a" by its ID.
func (s *store) wantLabels(want string) {
	s.t.Helper()
	var got []string
	for _, v := range enginetest.Call[*conclavev1.StagedSecret](s.t, s.Mount, engine.Read, "metadata/a", new(conclavev1.StagedRequest)).Versions {
		read := enginetest.Call[*conclavev1.StagedSecret](s.t, s.Mount, engine.Read, "data/a", &conclavev1.StagedGetRequest{VersionId: v.Id})
		got = append(got, fmt.Sprintf("%s%v", read.Value.GetBinary(), v.Stages))
	}
	if strings.Join(got, " ") != want {
		s.t.Errorf("got %v, want %s", got, want)
	}
}

func (s *store) hook(change func(*engine.Call) error) {
	tx := s.State.Begin()
	s.succeeds(change(&engine.Call{Path: "a", Now: s.now, Tx: tx}))
	s.State.Commit(tx)
}

func TestLabelsFollowWritesOfBothAPIs(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.put("a", "ONE")
	s.succeeds(s.stage("a", "two"), s.stage("a", "replaced", "AWSPENDING"), s.stage("a", "draft", "AWSPENDING"))
	pending := enginetest.Call[*conclavev1.GetResponse](t, s.Mount, engine.Read, "data/a", &conclavev1.GetRequest{Stage: "pending"})
	if string(pending.Value.GetBinary()) != "DRAFT" || s.get("a", 0) != "TWO" || s.holds("REPLACED") {
		t.Error("the KV API does not see the last draft as pending")
	}
	s.succeeds(s.move("AWSCURRENT", "two", "draft"), s.move("AWSCURRENT", "draft", "two"), s.move("AWSCURRENT", "draft", "two"))
	s.wantLabels("ONE[] DRAFT[AWSPENDING AWSPREVIOUS] TWO[AWSCURRENT]")
	if s.get("a", 0) != "TWO" || s.put("a", "FIVE") != 5 {
		t.Error("the rollback is not exactly one KV version")
	}
	wantFault(t, s.move("AWSCURRENT", "two", "draft"), fault.Invalid, "RemoveFromVersionId")
	s.succeeds(s.versions("destroy", "a", 3))
	s.wantLabels("ONE[] TWO[AWSPREVIOUS] FIVE[AWSCURRENT]")
	s.succeeds(s.stage("a", "last", "mine"))
	if enginetest.Call[*conclavev1.PurgeResponse](t, s.Mount, engine.Delete, "metadata/a", new(conclavev1.PurgeRequest)); len(s.State.Records()) > 0 {
		t.Errorf("a purge leaves %v", s.State.Records())
	}
}

func TestRotationOwnsThePendingLabel(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	values := s.Engine.Credentials.Values
	s.put("a", "ONE")
	s.succeeds(s.stage("a", "draft", "mine"))
	s.hook(func(call *engine.Call) error { return values.Propose(call, binary("NEXT"), engine.Rotation{}) })
	s.wantLabels("ONE[AWSCURRENT] DRAFT[mine] NEXT[AWSPENDING]")
	wantFault(t, s.stage("a", "other", "AWSPENDING"), fault.Precondition, "a rotation")
	s.hook(func(call *engine.Call) error {
		_, err := values.Promote(call, 0, false)
		return err
	})
	if s.wantLabels("ONE[AWSPREVIOUS] NEXT[AWSCURRENT]"); s.holds("DRAFT") {
		t.Error("the draft has outlived the rotation")
	}
}

func (s *store) scheduleDeletion(path string) {
	enginetest.Call[*conclavev1.StagedSecret](s.t, s.Mount, engine.Delete, "metadata/"+path, &conclavev1.StagedDeleteRequest{RecoveryWindowSeconds: 60})
}

func (s *store) tidy() {
	s.hook(func(call *engine.Call) error {
		for _, record := range slices.Collect(s.Engine.Tidy(call.Tx, s.now)) {
			call.Tx.Delete(record)
		}
		return nil
	})
}

func TestScheduledDeletion(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	for _, path := range []string{"a", "gone", "gone/undeleted", "reused"} {
		s.put(path, "first of "+path+".")
		s.succeeds(s.stage(path, "two"), s.stage(path, "three"), s.stage(path, "draft of "+path+".", "mine"), s.versions("delete", path, 2))
		s.scheduleDeletion(path)
	}
	if s.tidy(); !strings.Contains(s.get("a", 1), "deleted") {
		t.Errorf("during the recovery window, an older version is %q", s.get("a", 1))
	}
	enginetest.Call[*conclavev1.StagedSecret](t, s.Mount, engine.Write, "undelete/a", new(conclavev1.StagedRequest))
	s.succeeds(s.versions("undelete", "gone/undeleted", 1), s.versions("delete", "gone/undeleted", 1))

	s.now = s.now.Add(time.Minute)
	s.tidy()
	s.put("reused", "again")
	s.put("reused", "and again")
	s.tidy()
	s.wantLabels("first of a.[] THREE[AWSCURRENT] DRAFT OF A.[mine]")
	for text, want := range map[string]bool{
		"first of gone.": false, "DRAFT OF GONE.": false, "DRAFT OF REUSED.": false, "reused/2": false, "/purge": false,
		"first of gone/undeleted.": true, "reused/1": true,
	} {
		if s.holds(text) != want {
			t.Errorf("%q is stored: %t", text, !want)
		}
	}
}
