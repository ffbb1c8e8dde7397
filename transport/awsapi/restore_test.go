package awsapi_test

import (
	"bytes"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
)

func (s *stage) restore(saved []byte, shares ...[]byte) {
	request := s.Request(engine.Write, snapshot.RestorePath, new(conclavev1.Nothing))
	_, err := s.Core.RestoreSnapshot(s.Context(), request, &snapshot.Request{Archive: bytes.NewReader(saved), Shares: shares})
	s.check(err)
}

func TestSnapshotRestoresVersionsButNoSessions(t *testing.T) {
	t.Parallel()
	original := newStage(t).session(everything)
	original.put("db", "one")
	id := original.call("PutSecretValue", `{"SecretId": "db", "SecretString": "two"}`).VersionID
	original.putPending("db", "three")
	original.put("deleted", "x")
	original.call("DeleteSecret", `{"SecretId": "deleted"}`)
	var saved bytes.Buffer
	original.check(original.Core.SaveSnapshot(t.Context(), original.Request(engine.Read, snapshot.SavePath, new(conclavev1.Nothing)), &saved))

	original.call("DeleteSecret", `{"SecretId": "db", "ForceDeleteWithoutRecovery": true}`)
	original.restore(saved.Bytes())

	replacement := &stage{Stage: coretest.New(t, coretest.Options{Cluster: "newcluster"}).Unseal()}
	replacement.restore(saved.Bytes(), original.Init.Shares...)
	replacement.JSON(engine.Write, "sys/hold/confirm", ``)
	session{replacement, original.keys, endpoint}.fails(unknown, "GetSecretValue", getDB)

	for _, s := range []session{original, replacement.session(everything)} {
		s.has("db", "AWSPREVIOUS", "one")
		s.has("db", "AWSPENDING", "three")
		if got := s.call("GetSecretValue", getDB).VersionID; got != id {
			t.Errorf("the current version is %s, want %s", got, id)
		}
		s.fails("marked for deletion", "GetSecretValue", `{"SecretId": "deleted"}`)
		s.call("RestoreSecret", `{"SecretId": "deleted"}`)
		s.has("deleted", "", "x")
	}
}
