package core_test

import (
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const transitPlaintext = `{"plaintext": "dGV4dA=="}`

// mountTransit mounts the engine with the keys a and b.
func mountTransit(s *scenario.Stage) *scenario.Stage {
	s.Op(engine.Write, "sys/mounts/transit", `{"type": "transit"}`)
	s.Op(engine.Write, "transit/keys/a", "")
	s.Op(engine.Write, "transit/keys/b", "")
	return s
}

func encrypted(s *scenario.Stage, key string) string {
	s.Helper()
	in := &conclavev1.TransitEncryptRequest{Plaintext: []byte("text")}
	return s.Must(engine.Write, "transit/encrypt/"+key, in).(*conclavev1.TransitResponse).Result.Ciphertext
}

func decrypt(s *scenario.Stage, key, ciphertext string) error {
	_, err := s.As("", engine.Write, "transit/decrypt/"+key, `{"ciphertext": "`+ciphertext+`"}`)
	return err
}

// keyVersions waits for the latest and the pending version of a key.
func keyVersions(s *scenario.Stage, key, want string) func() error {
	return func() error {
		k := s.Op(engine.Read, "transit/keys/"+key, "")
		if got := fmt.Sprint(k["latest_version"], " ", k["pending_version"]); got != want {
			return fmt.Errorf("the versions of %s are %s, want %s", key, got, want)
		}
		return nil
	}
}

func TestRotatedTransitKeysWaitForASnapshot(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := mountTransit(scenario.New(t).Unseal())
		alarms, directory := s.WatchAlarms(), filepath.Join(t.TempDir(), "snapshots")
		alarm := func(want bool) func() error {
			return func() error {
				if text := alarms.Text("unsaved-keys"); (text != "") != want {
					return fmt.Errorf("the alarm is %q", text)
				}
				return nil
			}
		}
		s.ScheduleSnapshots(directory, 5) // snapshots fail until it exists
		s.Op(engine.Write, "sys/rotation/policies/keys", `{"class": "encryption-key", "max_age": "90d", "rotator": "transit"}`)
		s.Advance(91 * 24 * time.Hour)
		defer s.RunJobs("unsaved-keys", "rotation-policies", "rotation-steps")()
		testwait.Within(t, 10*time.Minute, keyVersions(s, "a", "1 2"))
		testwait.Within(t, 10*time.Minute, keyVersions(s, "b", "1 2"))
		<-time.After(time.Minute)
		if sealed := encrypted(s, "a"); !strings.HasPrefix(sealed, "vault:v1:") || alarm(false)() != nil {
			t.Fatalf("without a snapshot, the ciphertext is %s and %v", sealed, alarm(false)())
		}
		s.Op(engine.Write, "transit/keys/b/rotate", "")
		if sealed := encrypted(s, "b"); !strings.HasPrefix(sealed, "vault:v3:") {
			t.Errorf("a manual rotation waits: %s", sealed)
		}
		testwait.Within(t, 10*time.Minute, alarm(true))
		if err := os.Mkdir(directory, 0o700); err != nil {
			t.Fatal(err)
		}
		testwait.Within(t, 10*time.Minute, keyVersions(s, "a", "2 0"))
		testwait.Within(t, 10*time.Minute, alarm(false))

		file, err := os.ReadFile(filepath.Join(directory, s.ScheduledSnapshots()[0].Name))
		if err != nil {
			t.Fatal(err)
		}
		next := scenario.NewWithID(t, "second").Unseal()
		next.MustRestore(&snapshot.Request{Shares: s.Init.Shares}, file)
		for _, key := range []string{"a", "b"} {
			if err := decrypt(next, key, encrypted(s, key)); err != nil {
				t.Errorf("after a restore: %v", err)
			}
		}
	})
}

func TestTransitAfterARestore(t *testing.T) {
	t.Parallel()
	s := mountTransit(scenario.New(t).Unseal())
	old, file := encrypted(s, "a"), s.Snapshot()
	s.Op(engine.Write, "transit/keys/a/rotate", "")
	s.Op(engine.Write, "transit/keys/a/config", `{"min_decryption_version": 2}`)
	s.Op(engine.Write, "transit/keys/b/config", `{"disabled": true}`)
	var changes []*conclavev1.SnapshotChange
	for _, rest := range strings.Split(s.AuditText(), `"restriction":"`)[1:] {
		changes = append(changes, &conclavev1.SnapshotChange{Verb: "write", Path: "transit/keys/x/config", Restriction: rest[:strings.IndexByte(rest, '"')]})
	}
	s.MustRestore(new(snapshot.Request), file)
	next := scenario.NewWithID(t, "second").Unseal()
	if notes := next.MustRestore(&snapshot.Request{Shares: s.Init.Shares, Changes: changes}, file).Notes; len(notes) != 3 {
		t.Errorf("the notes are %q", notes)
	}
	barred := func(at *scenario.Stage) {
		t.Helper()
		if a, b := fmt.Sprint(decrypt(at, "a", old)), fmt.Sprint(decrypt(at, "b", old)); !strings.Contains(a, "too old") || !strings.Contains(b, "disabled") {
			t.Errorf("a restore has lifted a restriction: %s; %s", a, b)
		}
	}
	barred(s)
	barred(next)
	s.Op(engine.Delete, "sys/mounts/transit", "")
	s.MustRestore(&snapshot.Request{Changes: changes}, file)
	barred(s)
	if sealed := encrypted(next, "a"); strings.Index(sealed[len("vault:v"):], ":") < 4 {
		t.Errorf("the version of %s has not skipped ahead", sealed)
	}
}

func TestTransitReceiptNamesTheSnapshots(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := mountTransit(scenario.New(t).Unseal())
		s.ScheduleSnapshots(t.TempDir(), 100)
		s.Op(engine.Write, "transit/keys/a/config", `{"deletion_allowed": true}`)
		s.Op(engine.Delete, "transit/keys/a", "")
		defer s.RunJobs("unsaved-keys", "rotations")()
		<-time.After(time.Minute)
		s.Op(engine.Write, "transit/config/keys", `{"deletion_wait": 0}`)
		s.Op(engine.Write, "transit/keys/a/undelete", "")
		s.Op(engine.Delete, "transit/keys/a", "")
		<-time.After(time.Minute)
		ids := s.Must(engine.List, "transit/receipts", new(conclavev1.NamesRequest)).(*conclavev1.NameList).Keys
		if len(ids) != 1 {
			t.Fatalf("the receipts are %q", ids)
		}
		said := new(conclavev1.DestructionReceipt_Statement)
		receipt := s.Must(engine.Read, "transit/receipts/"+ids[0], new(conclavev1.Nothing)).(*conclavev1.DestructionReceipt)
		if err := proto.Unmarshal(receipt.Statement, said); err != nil || said.Key.Mount != "transit" || said.Key.Name != "a" || len(said.Archives) == 0 {
			t.Errorf("the receipt says %v: %v", said, err)
		}
	})
}

func TestTransitInBreakGlassOrders(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	mountTransit(r.Stage)
	said := r.Activate(scenario.Statement("path=transit/keys/a", order.Quarantine, order.Rotate))
	for _, path := range []string{"encrypt/%s", "datakey/plaintext/%s", "hmac/%s/sha2-512"} {
		input := map[byte]string{'e': transitPlaintext, 'h': `{"input": ""}`}[path[0]]
		_, a := r.As(r.Init.RootToken, engine.Write, "transit/"+fmt.Sprintf(path, "a"), input)
		_, b := r.As(r.Init.RootToken, engine.Write, "transit/"+fmt.Sprintf(path, "b"), input)
		if !fault.Is(a, fault.Denied) || b != nil {
			t.Errorf("%s: %v for the quarantined key, %v for the other", path, a, b)
		}
	}
	if got := r.Finish(said); got != "static-credential:done" {
		t.Errorf("the targets are %s", got)
	}
	r.Undo(said)
	if err := keyVersions(r.Stage, "a", "2 0")(); err != nil {
		t.Error(err)
	}
}

func TestTransitOnTheRequestPath(t *testing.T) {
	t.Parallel()
	s := mountTransit(scenario.New(t).Unseal())
	s.Policy("app", `path "transit/encrypt/*" { capabilities = ["update"] }`)
	app := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "billing"}).Token
	before := s.Node.Index()
	batch := `{"batch_input": [` + strings.Repeat(transitPlaintext+",", 59) + transitPlaintext + `]}`
	s.By(app).Op(engine.Write, "transit/encrypt/a", batch)
	if s.Node.Index() != before {
		t.Error("an encryption makes a Raft entry")
	}
	if _, err := s.As(app, engine.Write, "transit/encrypt/new", transitPlaintext); !fault.Is(err, fault.Denied) {
		t.Errorf("an encryption without the capability create, for a missing key: %v", err)
	}
	if usage := fmt.Sprint(s.Op(engine.Read, "transit/keys/a/usage", "")); !strings.Contains(usage, "billing") || !strings.Contains(usage, "count:60") {
		t.Errorf("the usage is %s", usage)
	}
	s.Op(engine.Write, "sys/quotas/rate-limit/transit", `{"path": "transit/", "rate": 100, "interval": "24h"}`)
	s.By(app).Op(engine.Write, "transit/encrypt/a", batch)
	if _, err := s.As(app, engine.Write, "transit/encrypt/a", batch); !fault.Is(err, fault.Exhausted) {
		t.Errorf("120 items against a quota of 100: %v", err)
	}
	if log := s.AuditText(); !strings.Contains(log, `"key_versions":"encrypt:1"`) || strings.Contains(log, base64.StdEncoding.EncodeToString([]byte("text"))) {
		t.Error("the audit log lacks the key version, or has a plaintext")
	}
}

// Every key has the class encryption-key, so a policy for it changed the HMACs of existing data.
func TestPoliciesSpareDeterministicKeys(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := mountTransit(scenario.New(t).Unseal())
		for _, name := range []string{"hmac", "named", "legacy"} {
			s.Op(engine.Write, "transit/keys/"+name, `{"type": "hmac", "key_size": 32, "owner": "`+name+`"}`)
		}
		s.Op(engine.Write, "transit/keys/convergent", `{"derived": true, "convergent_encryption": true}`)
		s.CommitDirectly(func(tx *state.Tx) error { // as 0.3.0 has stored it
			return state.Write(tx, "core/rotation-policies/legacy", &conclavev1.RotationPolicy{Name: "legacy", Owner: "legacy", Rotator: "transit"}, 0)
		})
		for _, p := range [][3]string{{"keys", "", "skips"}, {"keys", "", "skips"}, {"legacy", "", "also rotates"}, {"named", "transit/keys/named", ""}} {
			got := warningsOf(s, "sys/rotation/policies/"+p[0], `{"path": "`+p[1]+`", "class": "encryption-key", "max_age": "90d", "rotator": "transit"}`)
			if !strings.Contains(got, p[2]) {
				t.Errorf("the warning for %s is %q", p[0], got)
			}
		}
		s.ScheduleSnapshots(filepath.Join(t.TempDir(), "missing"), 5)
		s.Advance(91 * 24 * time.Hour)
		defer s.RunJobs("rotation-policies", "rotation-steps")()
		for _, name := range []string{"a", "named", "legacy"} {
			testwait.Within(t, 10*time.Minute, keyVersions(s, name, "1 2"))
		}
		<-time.After(5 * time.Minute)
		if err := errors.Join(keyVersions(s, "hmac", "1 0")(), keyVersions(s, "convergent", "1 0")()); err != nil {
			t.Error(err)
		}
	})
}
