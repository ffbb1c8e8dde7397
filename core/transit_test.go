package core_test

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

const transitPlaintext = `{"plaintext": "dGV4dA=="}`

// mountTransit mounts the engine with the keys a and b.
func (s *stage) mountTransit() *stage {
	s.op(engine.Write, "sys/mounts/transit", `{"type": "transit"}`)
	s.op(engine.Write, "transit/keys/a", "")
	s.op(engine.Write, "transit/keys/b", "")
	return s
}

func (s *stage) encrypted(key string) string {
	s.Helper()
	in := &conclavev1.TransitEncryptRequest{Plaintext: []byte("text")}
	return s.must(engine.Write, "transit/encrypt/"+key, in).(*conclavev1.TransitResponse).Result.Ciphertext
}

func (s *stage) decrypt(key, ciphertext string) error {
	_, err := s.as("", engine.Write, "transit/decrypt/"+key, `{"ciphertext": "`+ciphertext+`"}`)
	return err
}

// keyVersions waits for the latest and the pending version of a key.
func (s *stage) keyVersions(key, want string) func() error {
	return func() error {
		k := s.op(engine.Read, "transit/keys/"+key, "")
		if got := fmt.Sprint(k["latest_version"], " ", k["pending_version"]); got != want {
			return fmt.Errorf("the versions of %s are %s, want %s", key, got, want)
		}
		return nil
	}
}

func TestRotatedTransitKeysWaitForASnapshot(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal().mountTransit()
		alarms, directory := s.alarms(), filepath.Join(t.TempDir(), "snapshots")
		alarm := func(want bool) func() error {
			return func() error {
				if text := alarms.text("unsaved-keys"); (text != "") != want {
					return fmt.Errorf("the alarm is %q", text)
				}
				return nil
			}
		}
		s.schedule(directory, 5) // snapshots fail until it exists
		s.op(engine.Write, "sys/rotation/policies/keys", `{"class": "encryption-key", "max_age": "90d", "rotator": "transit"}`)
		s.later(91 * 24 * time.Hour)
		defer s.RunJobs("unsaved-keys", "rotation-policies", "rotation-steps")()
		testwait.Within(t, 10*time.Minute, s.keyVersions("a", "1 2"))
		testwait.Within(t, 10*time.Minute, s.keyVersions("b", "1 2"))
		<-time.After(time.Minute)
		if sealed := s.encrypted("a"); !strings.HasPrefix(sealed, "vault:v1:") || alarm(false)() != nil {
			t.Fatalf("without a snapshot, the ciphertext is %s and %v", sealed, alarm(false)())
		}
		s.op(engine.Write, "transit/keys/b/rotate", "")
		if sealed := s.encrypted("b"); !strings.HasPrefix(sealed, "vault:v3:") {
			t.Errorf("a manual rotation waits: %s", sealed)
		}
		testwait.Within(t, 10*time.Minute, alarm(true))
		if err := os.Mkdir(directory, 0o700); err != nil {
			t.Fatal(err)
		}
		testwait.Within(t, 10*time.Minute, s.keyVersions("a", "2 0"))
		testwait.Within(t, 10*time.Minute, alarm(false))

		file, err := os.ReadFile(filepath.Join(directory, s.archives()[0].Name))
		if err != nil {
			t.Fatal(err)
		}
		next := setUpCluster(t, "second").unseal()
		next.mustRestore(&snapshot.Request{Shares: s.init.Shares}, file)
		for _, key := range []string{"a", "b"} {
			if err := next.decrypt(key, s.encrypted(key)); err != nil {
				t.Errorf("after a restore: %v", err)
			}
		}
	})
}

func TestTransitAfterARestore(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal().mountTransit()
	old, file := s.encrypted("a"), s.archive()
	s.op(engine.Write, "transit/keys/a/rotate", "")
	s.op(engine.Write, "transit/keys/a/config", `{"min_decryption_version": 2}`)
	s.op(engine.Write, "transit/keys/b/config", `{"disabled": true}`)
	var changes []*conclavev1.SnapshotChange
	for _, rest := range strings.Split(s.recorded(), `"restriction":"`)[1:] {
		changes = append(changes, &conclavev1.SnapshotChange{Verb: "write", Path: "transit/keys/x/config", Restriction: rest[:strings.IndexByte(rest, '"')]})
	}
	s.mustRestore(new(snapshot.Request), file)
	next := setUpCluster(t, "second").unseal()
	if notes := next.mustRestore(&snapshot.Request{Shares: s.init.Shares, Changes: changes}, file).Notes; len(notes) != 2 {
		t.Errorf("the notes are %q", notes)
	}
	barred := func(at *stage) {
		t.Helper()
		if a, b := fmt.Sprint(at.decrypt("a", old)), fmt.Sprint(at.decrypt("b", old)); !strings.Contains(a, "too old") || !strings.Contains(b, "disabled") {
			t.Errorf("a restore has lifted a restriction: %s; %s", a, b)
		}
	}
	barred(s)
	barred(next)
	s.op(engine.Delete, "sys/mounts/transit", "")
	s.mustRestore(&snapshot.Request{Changes: changes}, file)
	barred(s)
	if sealed := next.encrypted("a"); strings.Index(sealed[len("vault:v"):], ":") < 4 {
		t.Errorf("the version of %s has not skipped ahead", sealed)
	}
}

func TestTransitReceiptNamesTheSnapshots(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal().mountTransit()
		s.schedule(t.TempDir(), 100)
		s.op(engine.Write, "transit/keys/a/config", `{"deletion_allowed": true}`)
		s.op(engine.Delete, "transit/keys/a", "")
		defer s.RunJobs("unsaved-keys", "rotations")()
		<-time.After(time.Minute)
		s.op(engine.Write, "transit/config/keys", `{"deletion_wait": 0}`)
		s.op(engine.Write, "transit/keys/a/undelete", "")
		s.op(engine.Delete, "transit/keys/a", "")
		<-time.After(time.Minute)
		ids := s.must(engine.List, "transit/receipts", new(conclavev1.NamesRequest)).(*conclavev1.NameList).Keys
		if len(ids) != 1 {
			t.Fatalf("the receipts are %q", ids)
		}
		said := new(conclavev1.DestructionReceipt_Statement)
		receipt := s.must(engine.Read, "transit/receipts/"+ids[0], new(conclavev1.Nothing)).(*conclavev1.DestructionReceipt)
		if err := proto.Unmarshal(receipt.Statement, said); err != nil || said.Key.Mount != "transit" || said.Key.Name != "a" || len(said.Archives) == 0 {
			t.Errorf("the receipt says %v: %v", said, err)
		}
	})
}

func TestTransitInBreakGlassOrders(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	r.mountTransit()
	said := r.give(statement("path=transit/keys/a", order.Quarantine, order.Rotate))
	for _, path := range []string{"encrypt/%s", "datakey/plaintext/%s", "hmac/%s/sha2-512"} {
		input := map[byte]string{'e': transitPlaintext, 'h': `{"input": ""}`}[path[0]]
		_, a := r.as(r.init.RootToken, engine.Write, "transit/"+fmt.Sprintf(path, "a"), input)
		_, b := r.as(r.init.RootToken, engine.Write, "transit/"+fmt.Sprintf(path, "b"), input)
		if !fault.Is(a, fault.Denied) || b != nil {
			t.Errorf("%s: %v for the quarantined key, %v for the other", path, a, b)
		}
	}
	if got := r.finish(said); got != "static-credential:done" {
		t.Errorf("the targets are %s", got)
	}
	r.undo(said)
	if err := r.keyVersions("a", "2 0")(); err != nil {
		t.Error(err)
	}
}

func TestTransitOnTheRequestPath(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal().mountTransit()
	s.policy("app", `path "transit/encrypt/*" { capabilities = ["update"] }`)
	app := s.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "billing"}).Token
	before := s.node.Index()
	batch := `{"batch_input": [` + strings.Repeat(transitPlaintext+",", 59) + transitPlaintext + `]}`
	s.by(app).op(engine.Write, "transit/encrypt/a", batch)
	if s.node.Index() != before {
		t.Error("an encryption makes a Raft entry")
	}
	if _, err := s.as(app, engine.Write, "transit/encrypt/new", transitPlaintext); !fault.Is(err, fault.Denied) {
		t.Errorf("an encryption without the capability create, for a missing key: %v", err)
	}
	if usage := fmt.Sprint(s.op(engine.Read, "transit/keys/a/usage", "")); !strings.Contains(usage, "billing") || !strings.Contains(usage, "count:60") {
		t.Errorf("the usage is %s", usage)
	}
	s.op(engine.Write, "sys/quotas/rate-limit/transit", `{"path": "transit/", "rate": 100, "interval": "24h"}`)
	s.by(app).op(engine.Write, "transit/encrypt/a", batch)
	if _, err := s.as(app, engine.Write, "transit/encrypt/a", batch); !fault.Is(err, fault.Exhausted) {
		t.Errorf("120 items against a quota of 100: %v", err)
	}
	if log := s.recorded(); !strings.Contains(log, `"key_versions":"encrypt:1"`) || strings.Contains(log, base64.StdEncoding.EncodeToString([]byte("text"))) {
		t.Error("the audit log lacks the key version, or has a plaintext")
	}
}
