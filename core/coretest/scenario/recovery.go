package scenario

import (
	"bytes"
	"errors"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// SubmitShare sends a key share to a ceremony anonymously.
func (s *Stage) SubmitShare(path string, share []byte, id string) (proto.Message, error) {
	return s.Do(&core.Request{ID: state.NewID(), Edge: "test", Remote: "10.0.0.1:1", Namespace: s.Namespace, Ops: []core.Op{
		{Verb: engine.Write, Path: path, Input: &conclavev1.CeremonyShare{Key: string(share), Nonce: id}},
	}})
}

// AgreeToRekey submits a key share for a rekey.
func (s *Stage) AgreeToRekey(share []byte, id string) (*conclavev1.RekeyStatus, error) {
	out, err := s.SubmitShare("sys/rekey/update", share, id)
	if err != nil {
		return nil, err
	}
	return out.(*conclavev1.RekeyStatus), nil
}

// StartRekey starts a rekey with verification, and returns its nonce.
func (s *Stage) StartRekey(in *conclavev1.StartRekeyRequest) string {
	s.Helper()
	in.RequireVerification = true
	out := s.Must(engine.Write, "sys/rekey/init", in).(*conclavev1.RekeyStatus)
	if out.Nonce == "" || !out.Started || out.Required != 2 {
		s.Fatalf("a rekey begins as %v", out)
	}
	return out.Nonce
}

// VerifyRekey submits a threshold of the new shares of a rekey, and returns all of them.
func (s *Stage) VerifyRekey(made *conclavev1.RekeyStatus) (next [][]byte) {
	s.Helper()
	for _, key := range made.Keys {
		next = append(next, []byte(key))
	}
	for _, share := range next[:made.T] {
		if _, err := s.SubmitShare("sys/rekey/verify", share, made.VerificationNonce); err != nil {
			s.Fatal(fault.Detail(err))
		}
	}
	return next
}

// Rekey replaces the shares by 2 of 3, and returns the new ones.
func (s *Stage) Rekey(shares [][]byte) (next [][]byte) {
	s.Helper()
	id := s.StartRekey(&conclavev1.StartRekeyRequest{SecretShares: 3, SecretThreshold: 2})
	var made *conclavev1.RekeyStatus
	for _, share := range shares[:2] {
		var err error
		if made, err = s.AgreeToRekey(share, id); err != nil {
			s.Fatal(fault.Detail(err))
		}
	}
	return s.VerifyRekey(made)
}

// AwaitSealed waits until the node has wiped its keys.
func (s *Stage) AwaitSealed() {
	s.Helper()
	testwait.Eventually(s, func() error {
		if !s.Core.Sealed() {
			return errors.New("the node still has the keys")
		}
		return nil
	})
}

// Snapshot saves a snapshot.
func (s *Stage) Snapshot() []byte {
	s.Helper()
	var archive bytes.Buffer
	if err := s.Core.SaveSnapshot(s.Context(), s.Request(engine.Read, snapshot.SavePath, new(conclavev1.Nothing)), &archive); err != nil {
		s.Fatal(fault.Detail(err))
	}
	return archive.Bytes()
}

// Restore restores or only verifies a snapshot.
func (s *Stage) Restore(archive []byte, verify bool, shares ...[]byte) (*conclavev1.RestoreSnapshotResponse, error) {
	return s.RestoreWith(&snapshot.Request{Verify: verify, Shares: shares}, archive)
}

// RestoreWith is Restore with all options.
func (s *Stage) RestoreWith(r *snapshot.Request, archive []byte) (*conclavev1.RestoreSnapshotResponse, error) {
	r.Archive = bytes.NewReader(archive)
	return s.Core.RestoreSnapshot(s.Context(), s.Request(engine.Write, snapshot.RestorePath, new(conclavev1.Nothing)), r)
}

// MustRestore runs a restore that has to succeed.
func (s *Stage) MustRestore(r *snapshot.Request, file []byte) *conclavev1.RestoreSnapshotResponse {
	s.Helper()
	out, err := s.RestoreWith(r, file)
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return out
}

// BeginSwitch marks the cluster as switching to a follower cluster.
func (s *Stage) BeginSwitch() {
	if _, err := s.Node.Propose(s.Context(), fsm.Txn{Changes: []fsm.Change{{Name: fsm.Open(state.OpenPassive), Value: []byte("it is switching")}}}); err != nil {
		s.Fatal(err)
	}
}

// Successor restores a snapshot of the cluster into a new one, and confirms it.
func (s *Stage) Successor(id string, changes ...*conclavev1.SnapshotChange) *Stage {
	s.Helper()
	next := NewWithID(s.TB, id).Unseal()
	if out := next.MustRestore(&snapshot.Request{Shares: s.Init.Shares, Changes: changes}, s.Snapshot()); len(out.Left) > 0 {
		s.Errorf("the restore leaves out %q", out.Left)
	}
	next.Op(engine.Write, "sys/hold/confirm", "")
	next.ClearLost()
	return next
}

// ClearLost removes the records that the leader takes for those of deleted namespaces.
func (s *Stage) ClearLost() {
	s.CommitDirectly(func(tx *state.Tx) error { tx.Drop(tx.View.Lost(state.Piece)); return nil })
}

// CopyState copies one state machine to another through a Raft snapshot.
func CopyState(t testing.TB, from, to *fsm.FSM) {
	t.Helper()
	snapshot, err := from.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	store := raft.NewInmemSnapshotStore()
	sink, err := store.Create(raft.SnapshotVersionMax, from.State().Index(), 1, raft.Configuration{}, 0, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := snapshot.Persist(sink); err != nil {
		t.Fatal(err)
	}
	_, content, err := store.Open(sink.ID())
	if err != nil {
		t.Fatal(err)
	}
	if err := to.Restore(content); err != nil {
		t.Fatal(err)
	}
}

// NewWithSnapshot returns a cluster with secrets, mounts and a namespace, and its snapshot.
func NewWithSnapshot(t *testing.T) (*Stage, []byte) {
	s := NewWithID(t, "oldcluster").Unseal()
	for _, value := range []string{"one", "two"} {
		s.Must(engine.Write, "secret/data/app/db", Put("app/db", value))
	}
	s.Op(engine.Write, "sys/mounts/more", `{"type": "kv-v1", "description": "plain"}`)
	s.Op(engine.Write, "more/x", `{"a": "b"}`)
	s.Op(engine.Write, "sys/policies/acl/old", `{"policy": "path \"*\" { capabilities = [\"read\"] }"}`)
	s.Op(engine.Write, "sys/namespaces/team", `{"description": "a tenant"}`)
	s.Namespace = "team"
	s.Op(engine.Write, "sys/mounts/own", `{"type": "kv", "options": {"version": "2"}}`)
	s.Op(engine.Write, "own/data/deep", `{"data": {"c": "d"}}`)
	s.Namespace = ""
	s.Op(engine.Write, "sys/namespaces-lock/team", "")
	return s, s.Snapshot()
}
