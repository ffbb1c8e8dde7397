package govern_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func expectCopies(r *scenario.Incident, said *conclavev1.OrderStatement, want ...string) {
	r.Helper()
	var got []string
	for _, t := range r.TargetsOf(said) {
		if t.Kind == "copy" || t.Kind == "sync" {
			got = append(got, strings.Fields(t.Id)[0]+":"+t.Status)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		r.Fatalf("got %v, want %v: %v", got, want, r.TargetsOf(said))
	}
}

func TestOrderReplacesCopiesAndNamesTheRest(t *testing.T) {
	t.Parallel()
	up, down := scenario.StartSyncStore(t), scenario.StartSyncStore(t)
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		r.AddSync("up", up)
		r.AddSync("paused", up)
		r.AddSync("down", down)
		r.Op(engine.Write, "sys/copies/imported", `{"store": "kubernetes", "location": "k", "originals": [{"path": "secret/ci/prod", "name": "original"}]}`)
		r.SettleCopies()
		r.Op(engine.Write, "sys/sync/paused/pause", "")
		down.Down.Store(true)
		said := r.Activate(scenario.Statement("path=secret/ci/*", order.Rotate))
		r.SettleCopies()
		expectCopies(r, said, "down/prod:waiting", "original:manual", "paused/prod:waiting", "up/prod:done")
		now, _ := r.PasswordAt("ci/prod", "current")
		if _, err := r.PasswordAt("ci/prod", "previous"); err == nil || now == "first" || up.Password("up") != now {
			t.Errorf("the secret is %q and its copy %q; reading the compromised value: %v", now, up.Password("up"), err)
		}
		stop := r.RunJobs("sync") // until the errors no longer count as transient
		<-time.After(time.Minute)
		stop()
		r.RunJobsFor(2 * time.Minute)
		expectCopies(r, said, "down/prod:failed", "original:manual", "paused/prod:failed", "up/prod:done")

		down.Down.Store(false)
		r.Op(engine.Write, "sys/sync/paused/resume", "")
		r.SettleCopies()
		resume(r, said)
		expectCopies(r, said, "down/prod:done", "original:manual", "paused/prod:done", "up/prod:done")
		if down.Password("down") != now || up.Password("paused") != now {
			t.Error("a copy that is reported as replaced has another value")
		}
	})
}

func TestCopyOfAnUnchangedFieldIsNotDone(t *testing.T) {
	t.Parallel()
	store := scenario.StartSyncStore(t)
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		r.Must(engine.Write, "sys/sync/a", &conclavev1.SecretSync{Path: "secret/ci", Environment: "prod", PerField: true, Destination: store.Settings})
		r.SettleCopies()
		r.RunJobsFor(time.Minute)
		said := r.Activate(scenario.Statement("path=secret/ci/*", order.Rotate))
		r.SettleCopies()
		expectCopies(r, said, "prod/password:done", "prod/user:skipped")
	})
}

// removeDigests stores all marks of leaks as format 3 did.
func removeDigests(tx *state.Tx) (err error) {
	for path := range tx.View.Scan(state.CompromisedPrefix, "") {
		mark, failure := state.Read(tx, path, new(peerv1.CompromiseRecord))
		if failure != nil {
			return failure
		}
		mark.Key, mark.Digests = nil, nil
		err = cmp.Or(err, state.Write(tx, path, mark, 0))
	}
	return err
}

// An order reported a plain "done" while a second credential in the secret kept its leaked value.
// Marks have no digests before format 4.
func TestOrderNamesSecretsWithOtherFields(t *testing.T) {
	t.Parallel()
	store := scenario.StartSyncStore(t)
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		in := scenario.Classed("", conclavev1.Class_CLASS_PASSWORD)
		in.Value.Kind = &conclavev1.Value_Object{Object: []byte(`{"password":"first","pin":"leaked"}`)}
		r.Must(engine.Write, "secret/data/ci/prod", in)
		r.Op(engine.Write, "sys/mounts/old", `{"type": "kv-v1"}`)
		r.Op(engine.Write, "old/db", `{"password": "first", "pin": "leaked"}`)
		r.Must(engine.Write, "sys/sync/a", &conclavev1.SecretSync{Path: "secret/ci", Environment: "prod", Destination: store.Settings})
		r.SettleCopies()
		const selector = "path=secret/ci/* path=old/db"
		plan := r.PlanOf(selector, order.Rotate)
		said := r.Activate(scenario.Statement(selector, order.Rotate))
		r.SettleCopies()
		r.CommitDirectly(removeDigests)
		r.Op(engine.Write, "old/db", `{"password": "second", "pin": "leaked"}`)
		resume(r, said)
		expectCopies(r, said, "prod:done")
		for _, warnings := range []any{plan.Warnings, r.Alice.Op(engine.Read, scenario.OrdersPath+"/"+said.Id, "")["warnings"]} {
			if !strings.Contains(fmt.Sprint(warnings), "does not cover: 2 (old/db, secret/ci/prod)") {
				t.Errorf("the warnings are %q", warnings)
			}
		}
		for _, target := range r.TargetsOf(said) {
			if strings.Contains(target.Detail, "other fields") == (target.Id == "secret/ci/dev") {
				t.Errorf("the report has %v", target)
			}
		}
	})
}

func TestCopyOfASecretWithoutARotatorIsNotDone(t *testing.T) {
	t.Parallel()
	store := scenario.StartSyncStore(t)
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		r.Op(engine.Delete, "sys/rotation/policies/ci", "")
		r.AddSync("a", store)
		r.SettleCopies()
		said := r.Activate(scenario.Statement("path=secret/ci/*", order.Rotate))
		r.SettleCopies()
		expectCopies(r, said, "a/prod:manual")
	})
}

func TestOrderSuspendsTheSyncOfASelectedCaller(t *testing.T) {
	t.Parallel()
	store := scenario.StartSyncStore(t)
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		r.Policy("sync", `path "sys/sync/*" { capabilities = ["update", "sudo"] }`)
		leaked := r.NamedToken("leaked", "ci", "sync")
		r.By(leaked.Token).AddSync("theirs", store)
		r.SettleCopies()
		said := r.Activate(scenario.Statement("token="+leaked.Accessor, order.Rotate))
		r.RunJobsFor(2 * time.Minute)
		expectCopies(r, said, "theirs/prod:failed", "theirs:done")
		if _, err := r.As("", engine.Write, "sys/sync/theirs/resume", ""); !fault.Is(err, fault.Precondition) || store.Password("theirs") != "first" {
			t.Errorf("the copy is %q; resuming: %v", store.Password("theirs"), err)
		}
	})
}

func TestQuarantineAppliesToTheSyncOfAnApprover(t *testing.T) {
	t.Parallel()
	store := scenario.StartSyncStore(t)
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		r.Alice.AddSync("a", store)
		r.SettleCopies()
		if left := r.LeftOut("path=secret/ci/*", "copied", order.Quarantine); !strings.Contains(left, "a/prod") {
			t.Errorf("the plan does not name the copy: %s", left)
		}
		said := r.Activate(scenario.Statement("path=secret/ci/*", order.Quarantine, order.Rotate))
		if r.SettleCopies(); store.Password("a") != "first" {
			t.Error("a quarantined value was delivered")
		}
		r.Undo(said)
		if r.SettleCopies(); store.Password("a") == "first" {
			t.Error("the sync has not continued")
		}
	})
}
