package snapshot

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/auth/aws"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	coresnapshot "github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// restoreAfter saves a snapshot, makes changes, and restores it into s with the audit log.
func restoreAfter(s, old *coretest.Stage, change func()) (notes string) {
	var saved bytes.Buffer
	if err := old.Core.SaveSnapshot(s.Context(), old.Request(engine.Read, coresnapshot.SavePath, new(conclavev1.Nothing)), &saved); err != nil {
		s.Fatal(err)
	}
	file, logged := filepath.Join(s.TempDir(), "snapshot"), new(conclavev1.RestoreSnapshotRequest)
	if err := os.WriteFile(file, saved.Bytes(), 0o600); err != nil {
		s.Fatal(err)
	}
	change()
	if _, err := addLostWrites(logged, []string{old.AuditDir}, file); err != nil {
		s.Fatal(err)
	}
	request := &coresnapshot.Request{Archive: bytes.NewReader(saved.Bytes()), Shares: old.Init.Shares, Changes: logged.Changes}
	out, err := s.Core.RestoreSnapshot(s.Context(), s.Request(engine.Write, coresnapshot.RestorePath, new(conclavev1.Nothing)), request)
	if err != nil {
		s.Fatal(err)
	}
	s.JSON(engine.Write, "sys/hold/confirm", "")
	return strings.Join(out.Notes, "\n")
}

// A snapshot's time has whole seconds, so a role from the same second counted as changed, and was
// deleted. In virtual time, all writes have the same time.
func TestRestoreComparesRevisions(t *testing.T) {
	coretest.InVirtualTime(t, func(t *testing.T) {
		old, s := coretest.New(t, coretest.Options{Cluster: "oldcluster"}).Unseal(), coretest.New(t, coretest.Options{}).Unseal()
		for _, name := range []string{"kept", "changed", "deleted", "gone"} {
			old.Write("auth/token/roles/"+name, `{}`)
		}
		old.JSON(engine.Delete, "auth/token/roles/gone", "")
		notes := restoreAfter(s, old, func() {
			old.Write("auth/token/roles/changed", `{"orphan": true}`)
			old.JSON(engine.Delete, "auth/token/roles/deleted", "")
		})
		if roles := fmt.Sprint(s.JSON(engine.List, "auth/token/roles", "")["keys"]); roles != "[kept]" {
			t.Errorf("the roles are %s, and the notes:\n%s", roles, notes)
		}

		l, err := readLost([]string{old.AuditDir}, hold.LastLoss(s.Node.FSM.State()))
		if err != nil {
			t.Fatal(err)
		}
		if changes := l.Changes(); len(changes) != 2 {
			t.Errorf("a later replay finds %v", changes)
		}
	})
}

func TestTimeDecidesWithoutAComparableRevision(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		cluster, revision string
		lost              int
	}{
		"the snapshot's cluster": {"c", "5", 0},
		"another cluster":        {"other", "5", 1},
		"no revision":            {"c", "", 1},
	} {
		dir, now := filepath.Join(t.TempDir(), "audit"), time.Now()
		log, err := audit.Open(audit.Options{Dir: dir, Node: "n1", Cluster: test.cluster})
		if err != nil {
			t.Fatal(err)
		}
		_, err = log.Append(&audit.Record{Kind: audit.Response, Time: now, Decision: "allowed", Verb: "delete", Path: "auth/token/roles/x", Revision: test.revision})
		if err := errors.Join(err, log.Close()); err != nil {
			t.Fatal(err)
		}
		l, err := readLost([]string{dir}, &conclavev1.LostWrites{Cause: withdrawal.Restore, Cluster: "c", Revision: 9, Since: timestamppb.New(now.Add(-time.Second))})
		if err != nil {
			t.Fatal(err)
		}
		if changes := l.Changes(); len(changes) != test.lost {
			t.Errorf("%s: the lost writes are %v", name, changes)
		}
	}
}

func TestRestoreKeepsSecondFactorsAndSigningKeysRevoked(t *testing.T) {
	methods := []engine.Engine{aws.Engine()}
	old := coretest.New(t, coretest.Options{Cluster: "oldcluster", Methods: methods}).Unseal()
	s := coretest.New(t, coretest.Options{Methods: methods}).Unseal()
	old.Write("identity/oidc/config", `{"issuer": "https://conclave.example"}`)
	tokens, bob := map[string]any{}, old.Person("bob")
	for _, name := range []string{"kept", "leaked", "deleted"} {
		old.Write("identity/oidc/key/"+name, `{"algorithm": "ES256", "allowed_client_ids": "*"}`)
		old.Write("identity/oidc/role/"+name, `{"key": %q}`, name)
		tokens[name] = bob.JSON(engine.Read, "identity/oidc/token/"+name, "")["token"]
	}
	method := old.Write("identity/mfa/method/totp", `{"issuer": "Example"}`)["method_id"]
	enrollment := fmt.Sprintf(`{"method_id": %q, "entity_id": %q}`, method, old.Write("identity/entity", `{"name": "ann"}`)["id"])
	old.JSON(engine.Write, "identity/mfa/method/totp/admin-generate", enrollment)
	old.Write("sys/auth/aws", `{"type": "aws"}`)
	old.Write("auth/aws/config/sts/123456789012", `{"sts_role": "arn:aws:iam::123456789012:role/a"}`)

	notes := restoreAfter(s, old, func() {
		old.Write("identity/oidc/key/leaked/rotate", `{"verification_ttl": 0}`)
		old.Write("identity/oidc/plugins/key/rotate", `{"verification_ttl": 0}`)
		for _, path := range []string{"identity/oidc/role/deleted", "identity/oidc/key/deleted", "auth/aws/config/sts/123456789012"} {
			old.JSON(engine.Delete, path, "")
		}
		old.JSON(engine.Write, "identity/mfa/method/totp/admin-destroy", enrollment)
		old.Write("identity/mfa/login-enforcement/all", `{"mfa_method_ids": %q, "auth_method_types": "aws"}`, method)
		old.Write("auth/aws/config/client", `{"iam_server_id_header_value": "conclave.example"}`)
	})
	for name, token := range tokens {
		if status := s.Write("identity/oidc/introspect", `{"token": %q}`, token); status["active"] != (name == "kept") {
			t.Errorf("the token of the %s key: %v", name, status)
		}
	}
	if s.JSON(engine.Read, "identity/entity/name/ann", "")["disabled"] != true {
		t.Error("the destroyed second factor can be used again")
	}
	for _, want := range []string{
		"plugins/key was rotated", "login-enforcement/all was lost", "repeated: delete identity/oidc/role/deleted",
		"config/client was lost", "repeated: delete auth/aws/config/sts/123456789012",
	} {
		if !strings.Contains(notes, want) {
			t.Errorf("the notes lack %q:\n%s", want, notes)
		}
	}
}

// An old copy of a log counted as complete, so mounts published CRLs without the lost revocations.
func TestLogThatEndsBeforeTheLossIsIncomplete(t *testing.T) {
	t.Parallel()
	since := timestamppb.Now()
	for _, ends := range []time.Duration{-time.Hour, time.Hour} {
		l := &lostWrites{loss: &conclavev1.LostWrites{Since: since}, logs: map[string]*nodeLog{"n1": {newest: since.AsTime().Add(ends)}}}
		if logs := l.Logs(); areIntact(logs) != (ends > 0) {
			t.Errorf("the logs are %v", logs)
		}
	}
}

// A replay dropped the withdrawals of a primary whose clock was behind.
func TestRevisionsDecideWhatWasLost(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{}).Unseal()
	s.Write("auth/token/roles/kept", `{}`)
	loss := &conclavev1.LostWrites{
		Cause: withdrawal.Promotion, Cluster: state.Cluster(s.Node.FSM.State()),
		Revision: s.Node.FSM.State().Index(), Since: timestamppb.New(time.Now().Add(time.Hour)),
	}
	s.Write("auth/token/roles/lost", `{}`)
	l, err := readLost([]string{s.AuditDir}, loss)
	if err != nil {
		t.Fatal(err)
	}
	if changes := l.Changes(); len(changes) != 1 || changes[0].Path != "auth/token/roles/lost" {
		t.Errorf("the lost writes are %v", changes)
	}

	loss.Cause, loss.Since, loss.Revision, loss.Checkpoint = withdrawal.Rollback, nil, 0, timestamppb.Now()
	if l, err = readLost([]string{s.AuditDir}, loss); err != nil {
		t.Fatal(err)
	}
	if text := fmt.Sprint(l.Changes()); strings.Contains(text, "sys/unseal") || l.Logs()[0].Ends != nil {
		t.Errorf("a log that was rolled back has an end, or neutral writes: %v, %s", l.Logs(), text)
	}
}
