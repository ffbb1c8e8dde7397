package scenarios_test

import (
	"crypto/rand"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

func TestCopiesFollowTheirSecrets(t *testing.T) {
	eachStore(t, func(f *fixture) {
		canary := rand.Text()
		f.put("db/main", `{"user":"app","port":5432}`)
		f.put("key", canary)
		f.put("taken", "ours")
		f.putIn("dev", "app/dev", "x")
		f.putIn("", "app/unlabeled", "x")
		f.putIn("prod", "apple", "x")
		f.JSON(engine.Write, "sys/services/app/shop", `{}`)
		f.JSON(engine.Write, "sys/variables/app/shop/prod/previews/a", `{"set": [{"name": "NOT_COPIED", "value": "x"}]}`)
		f.store.Set(f.name("taken"), "theirs")
		if got, _ := f.plan(&conclavev1.SyncPlanRequest{Sync: f.settings()}); got != "create create conflict" || f.store.Writes() != 0 {
			f.Fatalf("the plan is %q, after %d writes", got, f.store.Writes())
		}
		f.add(f.settings())
		f.await("degraded conflict:1 current:2")
		f.expect("db/main", `{"user":"app","port":5432}`, "key", canary, "taken", "theirs", "dev", "", "unlabeled", "")
		if s := f.status(); len(s.NotCovered) != 2 || s.Sync.Destination.Secret != "" {
			f.Errorf("the status is %v", s)
		}
		listed := f.Must(engine.Read, "sys/inventory", &conclavev1.InventoryRequest{Kind: "copy", Environment: "prod"}).(*conclavev1.Inventory).Credentials
		if len(listed) != 2 || !strings.HasPrefix(listed[0].Parent, "secret/app/") {
			f.Errorf("the inventory has %v", listed)
		}
		if log := f.auditLog(); strings.Count(log, "sys/jobs/sync") < 2 || strings.Contains(log, canary) || strings.Contains(log, f.store.Settings.Secret) {
			f.Error("the audit log lacks a delivery, or has a secret")
		}

		f.JSON(engine.Delete, "secret/data/app/key", "")
		f.JSON(engine.Delete, "secret/data/app/taken", "")
		f.put("db/main", "second")
		f.await("current current:1")
		f.expect("db/main", "second", "key", "", "taken", "theirs")

		f.put("key", "again")
		f.putIn("dev", "app/db/main", "of dev")
		f.await("current current:1")
		f.expect("db/main", "", "key", "again")
	})
}

func TestUnchangedValuesAreNotWritten(t *testing.T) {
	eachStore(t, func(f *fixture) {
		f.put("a", "1")
		f.add(f.settings())
		f.await("current current:1")
		before := f.store.Writes()
		f.put("a", "1")
		f.failOver()
		f.add(f.settings()) // checks all copies
		if f.await("current current:1"); f.store.Writes() != before || f.copies("")[0].Version != 2 {
			f.Errorf("%d more writes: %v", f.store.Writes()-before, f.copies(""))
		}
	})
}

func TestDriftIsReportedAndRepaired(t *testing.T) {
	eachStore(t, func(f *fixture) {
		f.put("a", "1")
		f.add(f.settings())
		f.await("current current:1")
		f.store.Set(f.name("a"), "hotfix")
		f.later(time.Hour)
		f.await("degraded drifted:1")
		f.expect("a", "hotfix")
		f.JSON(engine.Write, "sys/sync/out/check", `{"repair": true}`)
		f.await("current current:1")
		f.expect("a", "1")
		f.store.Set(f.name("a"), "again")
		f.later(time.Hour)
		f.await("degraded drifted:1")
	})
}

func TestPauseAndRemoval(t *testing.T) {
	eachStore(t, func(f *fixture) {
		f.put("a", "1")
		f.add(f.settings())
		f.await("current current:1")
		f.JSON(engine.Write, "sys/sync/out/pause", "")
		f.put("a", "2")
		f.await("paused blocked:1")
		f.remove(false)
		if f.expect("a", "1"); f.copies("")[0].State != copies.Unmanaged {
			f.Errorf("the kept copy is %v", f.copies(""))
		}
		for range 2 { // the same sync recognizes kept copies, and deleted ones
			f.add(f.settings())
			f.await("current current:1")
			f.expect("a", "2")
			f.remove(true)
			if f.expect("a", ""); len(f.copies("")) != 0 {
				f.Errorf("the records remain: %v", f.copies(""))
			}
		}
	})
}

// imported does what an import does.
func (f *fixture) imported(name, original, value string) {
	f.Helper()
	f.store.Set(f.name(original), value)
	f.put(name, value)
	c := &destination.Connection{SyncDestination: f.store.Settings}
	defer c.Close()
	store, _ := f.kind().Open(c)
	location, _ := f.kind().Locate(f.store.Settings)
	var remote *destination.Remote
	testwait.Eventually(f, func() (err error) {
		if remote, err = store.Read(f.Context(), f.name(original), ""); err == nil && (remote == nil || !remote.Has(content.Value{Data: []byte(value)})) {
			err = errors.New("the read lags")
		}
		return err
	})
	in := &conclavev1.ImportedOriginals{Store: f.store.Settings.Store, Location: location, Originals: []*conclavev1.ImportedOriginals_Original{
		{Path: "secret/app/" + name, Name: f.name(original), Id: remote.ID, Version: remote.Version, Field: content.Field},
	}}
	f.Must(engine.Write, "sys/copies/imported", in)
	f.caller("importer", `path "sys/copies/*" { capabilities = ["update"] }`).rejects("sys/copies/imported", in, "permission denied")
}

func TestTakeOverReachesOnlyWhatThePlanShowed(t *testing.T) {
	eachStore(t, func(f *fixture) {
		f.imported("a", "legacy/A", "1")
		f.imported("b", "b", "1")
		f.store.Set(f.name("b"), "newer than the import")
		if got, _ := f.plan(&conclavev1.SyncPlanRequest{Sync: f.settings()}); got != "create conflict" {
			f.Errorf("without a take-over, the plan is %q", got)
		}
		in, actions := f.settings(), ""
		if actions, in.TakeOver = f.plan(&conclavev1.SyncPlanRequest{Sync: in, TakeOver: true}); actions != "take-over conflict" {
			f.Errorf("the plan is %q", actions)
		}
		f.add(in)
		f.imported("late", "late", "1")
		for _, name := range []string{"a", "b", "late"} {
			f.put(name, "2")
		}
		f.await("degraded conflict:2 current:1")
		f.expect("legacy/A", "2", "a", "", "b", "newer than the import", "late", "1")

		f.imported("b", "b", "3")
		f.await("degraded conflict:2 current:1")
		_, in.TakeOver = f.plan(&conclavev1.SyncPlanRequest{TakeOver: true})
		f.add(in)
		f.await("current current:3")
		if f.expect("b", "3", "late", "2"); len(f.copies("")) != 3 {
			f.Errorf("the records are %v", f.copies(""))
		}

		f.JSON(engine.Delete, "secret/data/app/a", "")
		f.await("current current:2")
		f.expect("legacy/A", "")
		f.JSON(engine.Write, "secret/undelete/app/a", `{"versions": [2]}`)
		f.await("current current:3")
		f.expect("legacy/A", "2", "a", "")
	})
}

func TestOriginalStringFollowsRawBytes(t *testing.T) {
	eachStore(t, func(f *fixture) {
		f.imported("a", "legacy", "1")
		in := f.settings()
		_, in.TakeOver = f.plan(&conclavev1.SyncPlanRequest{Sync: in, TakeOver: true})
		f.add(in)
		f.await("current current:1")
		f.Must(engine.Write, "secret/data/app/a", &conclavev1.PutRequest{Value: content.Value{Data: []byte("2"), Binary: true}.KV()})
		f.await("current current:1")
		f.expect("legacy", "2", "a", "")
	})
}

func TestPlanCountsOriginalsThatStayUnmanaged(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.imported("a", "legacy", "1")
	for _, takeOver := range []bool{false, true} {
		plan := f.Must(engine.Write, "sys/sync/out/plan", &conclavev1.SyncPlanRequest{Sync: f.settings(), TakeOver: takeOver}).(*conclavev1.SyncPlan)
		if strings.Contains(strings.Join(plan.NotCovered, ""), "--take-over): 1.") == takeOver {
			t.Errorf("with take-over %t, the plan is %v", takeOver, plan)
		}
	}
}

func TestOriginalOutlivesItsSecret(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.imported("a", "a", "1")
	f.imported("a", "a", "2")
	f.JSON(engine.Delete, "secret/metadata/app/a", "")
	all := f.copies("")
	if len(all) != 1 || all[0].Path != "secret/app/a" || all[0].Version != 2 {
		t.Fatal(all)
	}
	if f.JSON(engine.Delete, "sys/copies/"+all[0].Id, ""); len(f.copies("")) != 0 {
		t.Error("the record remains")
	}
}

func TestFieldsAndCollisions(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.Azure(t))
	in := f.settings()
	in.PerField, in.Prefix = true, "shop/"
	f.put("db", `{"db_user":"app","DB-USER":"other"}`)
	f.rejects("sys/sync/out", in, "would both be named")
	f.put("db", `{"db_user":"app","port":5432,"a b":"invalid name"}`)
	f.add(in)
	f.await("degraded current:2 failed:1")
	f.expect("shop--db--db-user", "app", "shop--db--port", "5432")
	f.put("db", `{"db_user":"app","DB-USER":"other","db.user":"app"}`)
	f.await("degraded current:1 failed:2")
	f.put("db", `{"db_user":"app"}`)
	f.await("current current:1")
	f.expect("shop--db--db-user", "app", "shop--db--port", "")
}

func TestUnversionedMount(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.JSON(engine.Write, "sys/mounts/old", `{"type": "kv-v1"}`)
	f.JSON(engine.Write, "sys/labels/old", `{"environment": "prod"}`)
	f.JSON(engine.Write, "old/db", `{"user": "app", "pin": "1"}`)
	f.JSON(engine.Write, "old/other", `{"user": "app"}`)
	in := f.settings()
	in.Path, in.Field = "old", "pin"
	f.add(in)
	f.await("degraded current:1 failed:1")
	f.JSON(engine.Delete, "sys/mounts/old", "")
	f.await("stopped blocked:2")
	f.expect("db", "1", "other", "")
	f.remove(true)
	f.expect("db", "")
}

func TestInvalidSettings(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.add(f.settings())
	before := f.status()
	for message, change := range map[string]func(*conclavev1.SecretSync){
		"environment":        func(in *conclavev1.SecretSync) { in.Environment = "" },
		"must be a KV mount": func(in *conclavev1.SecretSync) { in.Path = "cubbyhole" },
		"destination":        func(in *conclavev1.SecretSync) { in.Destination = nil },
		"exactly one of":     func(in *conclavev1.SecretSync) { in.Destination.Secret = "" },
		"requires region":    func(in *conclavev1.SecretSync) { in.Destination.Region = "" },
		"an AWS region":      func(in *conclavev1.SecretSync) { in.Destination.Region = "a/b" },
		"does not apply":     func(in *conclavev1.SecretSync) { in.Destination.TenantId = "x" },
		"prefix is not":      func(in *conclavev1.SecretSync) { in.Prefix = "a b" },
		"cannot be changed":  func(in *conclavev1.SecretSync) { in.Prefix = "other/" },
		"since the plan":     func(in *conclavev1.SecretSync) { in.TakeOver = "1" },
	} {
		in := f.settings()
		change(in)
		f.rejects("sys/sync/out", in, message)
	}
	in := f.settings()
	in.Destination.ClientId = "wrong"
	if f.rejects("sys/sync/out/plan", &conclavev1.SyncPlanRequest{Sync: in}, "UnrecognizedClient"); !proto.Equal(before, f.status()) {
		t.Errorf("the sync has changed: %v", f.status())
	}
}

// A sync that was removed and added with --field kept sending the whole secret.
func TestFieldSettingsApplyAfterARemoval(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.put("db", `{"user":"app","pin":"1"}`)
	f.add(f.settings())
	f.await("current current:1")
	f.remove(false)
	whole, one, each := f.copies("")[0], f.settings(), f.settings()
	one.Field, each.PerField = "user", true
	if f.rejects("sys/sync/out", one, "other field settings"); t.Failed() {
		return
	}
	plan := f.Must(engine.Write, "sys/sync/other/plan", &conclavev1.SyncPlanRequest{Sync: one, TakeOver: true}).(*conclavev1.SyncPlan)
	if !strings.Contains(plan.Steps[0].Detail, "--field does not apply") {
		t.Errorf("the plan of a take-over is %v", plan)
	}

	plan = f.Must(engine.Write, "sys/sync/out/plan", &conclavev1.SyncPlanRequest{Sync: each}).(*conclavev1.SyncPlan)
	if !strings.Contains(strings.Join(plan.NotCovered, ""), "--take-over): 1.") {
		t.Errorf("the plan does not count the former copy: %v", plan)
	}
	f.add(each)
	f.await("current current:2")
	f.remove(false)

	f.JSON(engine.Delete, "sys/copies/"+whole.Id, "")
	f.put("db", `{"user":"app","pin":"2"}`)
	f.add(one)
	f.await("current current:1")
	f.expect("db", "app", "db/pin", "1")
}

// One change of a mount's label deleted all copies, which Infisical cannot recover.
func TestMountLabelDeletesNoCopy(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.Infisical(t))
	f.JSON(engine.Write, "sys/labels/secret", `{"environment": "prod"}`)
	f.putIn("", "app/a", "1")
	f.add(f.settings())
	f.await("current current:1")
	f.JSON(engine.Write, "sys/labels/secret", `{"environment": "prd"}`)
	f.putIn("", "app/a", "2")
	f.await("degraded blocked:1")
	f.expect("a", "1")
	f.JSON(engine.Write, "sys/labels/secret", `{"environment": "Prod"}`)
	f.await("current current:1")
	f.expect("a", "2")
}

// With the key of another account, copies seemed deleted, and a removal reported that none
// remained.
func TestCredentialsOfAnotherAccountAreRejected(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.put("a", "1")
	f.add(f.settings())
	f.await("current current:1")
	other := f.settings()
	other.Destination = destinationtest.AWS(t).Settings
	f.rejects("sys/sync/out", other, "do not find the existing copies")
	f.rejects("sys/sync/out/plan", &conclavev1.SyncPlanRequest{Sync: other}, "do not find the existing copies")

	f.store.Intercept(t, func(_ http.ResponseWriter, _ *http.Request, forward func()) { forward() })
	f.add(f.settings()) // another endpoint of the same account
	f.await("current current:1")
	f.remove(false)
	f.rejects("sys/sync/out", other, "do not find the existing copies")
}

func TestReferencesAreNotSynced(t *testing.T) {
	eachStore(t, func(f *fixture) {
		const variables = "sys/variables/app/orders/prod"
		refer := &conclavev1.ChangeVariablesRequest{Set: []*conclavev1.VariableValue{{Name: "A", Value: "1"}, {Name: "URL", Value: "${A}", Reference: true}}}
		f.JSON(engine.Write, "sys/services/app/orders", `{}`)
		f.Must(engine.Write, variables, refer)
		f.add(f.settings())
		f.await("degraded blocked:1")
		f.expect("orders/prod/config", "")
		f.JSON(engine.Write, variables, `{"unset": "URL"}`)
		f.await("current current:1")
		f.rejects(variables, refer, "URL cannot be a reference")
		f.rejects(variables, &conclavev1.ChangeVariablesRequest{Rollback: 1}, "URL cannot be a reference")
		f.JSON(engine.Write, "sys/services/app/empty", `{}`)
		f.rejects("sys/variables/app/empty/prod", refer, "URL cannot be a reference")
	})
}
