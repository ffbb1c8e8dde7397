package scenario

import (
	"bytes"
	"errors"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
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

// StartRekey starts a rekey and returns its nonce.
func (s *Stage) StartRekey(in *conclavev1.StartRekeyRequest) string {
	s.Helper()
	out := s.Must(engine.Write, "sys/rekey/init", in).(*conclavev1.RekeyStatus)
	if out.Nonce == "" || !out.Started || out.Required != 2 {
		s.Fatalf("a rekey begins as %v", out)
	}
	return out.Nonce
}

// Rekey replaces the shares by 2 of 3 without verification, and returns the new ones.
func (s *Stage) Rekey(shares [][]byte) (next [][]byte) {
	s.Helper()
	id := s.StartRekey(&conclavev1.StartRekeyRequest{SecretShares: 3, SecretThreshold: 2})
	for _, share := range shares[:2] {
		out, err := s.AgreeToRekey(share, id)
		if err != nil {
			s.Fatal(fault.Detail(err))
		}
		for _, key := range out.Keys {
			next = append(next, []byte(key))
		}
	}
	return next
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
