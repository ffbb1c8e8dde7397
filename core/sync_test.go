package core_test

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

// syncStore is a stand-in for AWS that can be down. Start it outside of virtual time.
type syncStore struct {
	*destinationtest.Store
	down atomic.Bool
}

func startStore(t *testing.T) *syncStore {
	s := &syncStore{Store: destinationtest.AWS(t)}
	s.Intercept(t, func(w http.ResponseWriter, _ *http.Request, forward func()) {
		if s.down.Load() {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		forward()
	})
	return s
}

// password is that of secret/ci/prod in the copy of a sync.
func (s *syncStore) password(sync string) string {
	value, _ := s.Get(sync + "/prod")
	return value
}

// addSync copies the passwords of secret/ci.
func (s *stage) addSync(name string, to *syncStore) {
	s.Helper()
	s.must(engine.Write, "sys/sync/"+name, &conclavev1.SecretSync{Path: "secret/ci", Environment: "prod", Prefix: name + "/", Field: "password", Destination: to.Settings})
}

// pass moves the clock, and runs the jobs until they rest. It needs virtual time.
func (s *stage) pass(d time.Duration) {
	s.later(d)
	defer s.RunJobs("sync", "rotation-steps", "breakglass")()
	<-time.After(10 * time.Second)
	synctest.Wait()
}

func (r *response) expectCopies(said *conclavev1.OrderStatement, want ...string) {
	r.Helper()
	var got []string
	for _, t := range r.targetsOf(said) {
		if t.Kind == "copy" || t.Kind == "sync" {
			got = append(got, strings.Fields(t.Id)[0]+":"+t.Status)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		r.Fatalf("got %v, want %v: %v", got, want, r.targetsOf(said))
	}
}

func TestOrderReplacesCopiesAndNamesTheRest(t *testing.T) {
	t.Parallel()
	up, down := startStore(t), startStore(t)
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		r.addSync("up", up)
		r.addSync("paused", up)
		r.addSync("down", down)
		r.op(engine.Write, "sys/copies/imported", `{"store": "kubernetes", "location": "k", "originals": [{"path": "secret/ci/prod", "name": "original"}]}`)
		r.pass(0)
		r.op(engine.Write, "sys/sync/paused/pause", "")
		down.down.Store(true)
		said := r.give(statement("path=secret/ci/*", order.Rotate))
		r.pass(0)
		r.expectCopies(said, "down/prod:waiting", "original:manual", "paused/prod:waiting", "up/prod:done")
		now, _ := r.stageOf("ci/prod", "current")
		if _, err := r.stageOf("ci/prod", "previous"); err == nil || now == "first" || up.password("up") != now {
			t.Errorf("the secret is %q and its copy %q; reading the compromised value: %v", now, up.password("up"), err)
		}
		r.pass(2 * time.Minute)
		r.expectCopies(said, "down/prod:failed", "original:manual", "paused/prod:failed", "up/prod:done")

		down.down.Store(false)
		r.op(engine.Write, "sys/sync/paused/resume", "")
		r.pass(0)
		r.resume(said)
		r.expectCopies(said, "down/prod:done", "original:manual", "paused/prod:done", "up/prod:done")
		if down.password("down") != now || up.password("paused") != now {
			t.Error("a copy that is reported as replaced has another value")
		}
	})
}

func TestCopyOfAnUnchangedFieldIsNotDone(t *testing.T) {
	t.Parallel()
	store := startStore(t)
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		r.must(engine.Write, "sys/sync/a", &conclavev1.SecretSync{Path: "secret/ci", Environment: "prod", PerField: true, Destination: store.Settings})
		r.pass(0)
		r.pass(time.Minute)
		said := r.give(statement("path=secret/ci/*", order.Rotate))
		r.pass(0)
		r.expectCopies(said, "prod/password:done", "prod/user:skipped")
	})
}

// An order reported a plain "done" while a second credential in the secret kept its leaked value.
func TestOrderNamesSecretsWithOtherFields(t *testing.T) {
	t.Parallel()
	store := startStore(t)
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		in := classed("", conclavev1.Class_CLASS_PASSWORD)
		in.Value.Kind = &conclavev1.Value_Object{Object: []byte(`{"password":"first","pin":"leaked"}`)}
		r.must(engine.Write, "secret/data/ci/prod", in)
		r.op(engine.Write, "sys/mounts/old", `{"type": "kv-v1"}`)
		r.op(engine.Write, "old/db", `{"password": "first", "pin": "leaked"}`)
		r.must(engine.Write, "sys/sync/a", &conclavev1.SecretSync{Path: "secret/ci", Environment: "prod", Destination: store.Settings})
		r.pass(0)
		const selector = "path=secret/ci/* path=old/db"
		plan := r.planOf(selector, order.Rotate)
		said := r.give(statement(selector, order.Rotate))
		r.pass(0)
		r.op(engine.Write, "old/db", `{"password": "second", "pin": "leaked"}`)
		r.resume(said)
		r.expectCopies(said, "prod:done")
		for _, warnings := range []any{plan.Warnings, r.alice.op(engine.Read, ordersPath+"/"+said.Id, "")["warnings"]} {
			if !strings.Contains(fmt.Sprint(warnings), "does not cover: 2 (old/db, secret/ci/prod)") {
				t.Errorf("the warnings are %q", warnings)
			}
		}
		for _, target := range r.targetsOf(said) {
			if strings.Contains(target.Detail, "other fields") == (target.Id == "secret/ci/dev") {
				t.Errorf("the report has %v", target)
			}
		}
	})
}

func TestCopyOfASecretWithoutARotatorIsNotDone(t *testing.T) {
	t.Parallel()
	store := startStore(t)
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		r.op(engine.Delete, "sys/rotation/policies/ci", "")
		r.addSync("a", store)
		r.pass(0)
		said := r.give(statement("path=secret/ci/*", order.Rotate))
		r.pass(0)
		r.expectCopies(said, "a/prod:manual")
	})
}

func TestOrderSuspendsTheSyncOfASelectedCaller(t *testing.T) {
	t.Parallel()
	store := startStore(t)
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		r.policy("sync", `path "sys/sync/*" { capabilities = ["update", "sudo"] }`)
		leaked := r.named("leaked", "ci", "sync")
		r.by(leaked.Token).addSync("theirs", store)
		r.pass(0)
		said := r.give(statement("token="+leaked.Accessor, order.Rotate))
		r.pass(2 * time.Minute)
		r.expectCopies(said, "theirs/prod:failed", "theirs:done")
		if _, err := r.as("", engine.Write, "sys/sync/theirs/resume", ""); !fault.Is(err, fault.Precondition) || store.password("theirs") != "first" {
			t.Errorf("the copy is %q; resuming: %v", store.password("theirs"), err)
		}
	})
}

func TestQuarantineAppliesToTheSyncOfAnApprover(t *testing.T) {
	t.Parallel()
	store := startStore(t)
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		r.alice.addSync("a", store)
		r.pass(0)
		if left := r.leftOut("path=secret/ci/*", "copied", order.Quarantine); !strings.Contains(left, "a/prod") {
			t.Errorf("the plan does not name the copy: %s", left)
		}
		said := r.give(statement("path=secret/ci/*", order.Quarantine, order.Rotate))
		if r.pass(0); store.password("a") != "first" {
			t.Error("a quarantined value was delivered")
		}
		r.undo(said)
		if r.pass(0); store.password("a") == "first" {
			t.Error("the sync has not continued")
		}
	})
}

func TestRotationWaitsForCopies(t *testing.T) {
	t.Parallel()
	store := startStore(t)
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		after := func(d time.Duration, readable bool, why string) {
			t.Helper()
			r.pass(d)
			if _, err := r.stageOf("ci/prod", "previous"); (err == nil) != readable {
				t.Fatalf("%s, reading the previous value: %v", why, err)
			}
		}
		r.addSync("a", store)
		r.pass(0)
		store.down.Store(true)
		r.op(engine.Write, "sys/rotation/rotate/secret/ci/prod", "")
		after(0, true, "in the grace period")
		after(25*time.Hour, true, "while the copy has it")
		if !strings.Contains(r.journal(), "copy a/prod in aws") {
			t.Error("no event names the copy")
		}
		store.down.Store(false)
		r.pass(0)
		after(30*time.Minute, true, "while the copy's readers cache it")
		after(time.Hour, false, "in the end")

		r.op(engine.Write, "sys/rotation/rotate/secret/ci/prod", "")
		r.pass(0)
		r.reads(r.named("app", "ci").Token, "ci/prod")
		r.core.HandOverReaders(t.Context())
		after(2*time.Hour, true, "although all known readers have the new value")
		after(23*time.Hour, false, "after the grace period")
	})
}

func TestRotationWaitsForTheCopyOfAPurgedSecret(t *testing.T) {
	t.Parallel()
	store := startStore(t)
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		put := func(password string) {
			r.must(engine.Write, "secret/data/ci/prod", classed(password, conclavev1.Class_CLASS_PASSWORD))
		}
		put("second")
		r.addSync("a", store)
		r.pass(0)
		r.op(engine.Write, "sys/sync/a/pause", "")
		r.pass(time.Minute)
		r.op(engine.Delete, "secret/metadata/ci/prod", "")
		put("second")
		r.op(engine.Write, "secret/metadata/ci/prod", `{"environment": "prod"}`)
		r.op(engine.Write, "sys/rotation/rotate/secret/ci/prod", "")
		r.pass(0)
		r.pass(25 * time.Hour)
		if got, err := r.stageOf("ci/prod", "previous"); err != nil || got != store.password("a") {
			t.Errorf("the value of the copy is no longer readable: %v", err)
		}
	})
}

func TestRestoredSyncIsPaused(t *testing.T) {
	t.Parallel()
	store := startStore(t)
	inVirtualTime(t, func(t *testing.T) {
		old := setUpResponse(t)
		old.addSync("a", store)
		old.pass(0)
		archive := old.archive()
		old.must(engine.Write, "secret/data/ci/prod", classed("newer", conclavev1.Class_CLASS_PASSWORD))
		old.pass(0)
		s := setUpCluster(t, "newcluster").unseal()
		if _, err := s.restore(archive, false, old.init.Shares...); err != nil {
			t.Fatal(err)
		}
		s.op(engine.Write, "sys/hold/confirm", "")
		if s.addSync("a", store); s.op(engine.Read, "sys/sync/a", "").text("state") != "paused" {
			t.Error("the sync is not paused")
		}
		s.op(engine.Write, "sys/sync/a/resume", "")
		s.pass(0)
		if counts := fmt.Sprint(s.op(engine.Read, "sys/sync/a", "")["copies"]); counts != "map[drifted:1]" || store.password("a") != "newer" {
			t.Errorf("the copy is %q: %s", store.password("a"), counts)
		}
	})
}

func TestSyncFollowsTheRenewalOfACertificate(t *testing.T) {
	t.Parallel()
	store := startStore(t)
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		first := r.issueTo("dana")
		first.addSync("a", store)
		for i, ended := range []*stage{first, first.issueTo("dana")} {
			r.op(engine.Delete, "sys/certificates/"+ca.Serial(ended.Operator), "")
			r.must(engine.Write, "secret/data/ci/prod", classed(strconv.Itoa(i), conclavev1.Class_CLASS_PASSWORD))
			if r.pass(0); store.password("a") != "0" {
				t.Errorf("after %d revocations, the copy is %q", i+1, store.password("a"))
			}
		}
	})
}

func TestSyncInANamespace(t *testing.T) {
	t.Parallel()
	store := startStore(t)
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		team := r.tenant("team")
		team.op(engine.Write, "sys/labels/secret", `{"environment": "prod"}`)
		team.must(engine.Write, "secret/data/ci/prod", classed("of the team", conclavev1.Class_CLASS_PASSWORD))
		r.policy("above", `path "team/*" { capabilities = ["read", "update", "sudo"] }`)

		// A namespace cannot allow loopback, so the test stores the stand-in's address directly.
		settings := proto.CloneOf(store.Settings)
		settings.Url, settings.AllowLoopback = strings.Replace(settings.Url, "http://127.0.0.1", "https://localhost", 1), false
		team.by(r.named("above", "above").Token).addSync("a", &syncStore{Store: &destinationtest.Store{Settings: settings}})
		r.commitDirectly(func(tx *state.Tx) error {
			namespace, _ := state.Read(tx, state.NamespacesPrefix+"team", new(peerv1.NamespaceRecord))
			in, _ := tx.View.In(namespace.Id)
			all, err := secretsync.All(in)
			all[0].Settings.Destination = store.Settings
			return cmp.Or(err, state.Write(tx.In(in), copies.SyncsPrefix+"a", all[0].SyncRecord, 0))
		})
		shares := r.shares("team")
		r.seal("team")
		if r.pass(0); store.Writes() != 0 {
			t.Error("a sealed namespace has synced")
		}
		for _, share := range shares[:2] {
			if _, err := r.share("team", share); err != nil {
				t.Fatal(err)
			}
		}
		if r.pass(0); store.password("a") != "of the team" || len(r.op(engine.Read, "sys/copies", "")["copies"].([]any)) != 0 {
			t.Errorf("the copy is %q, and the root namespace lists %v", store.password("a"), r.op(engine.Read, "sys/copies", ""))
		}
	})
}
