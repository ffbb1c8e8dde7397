package scenarios_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

// planTakeOver returns the settings that confirm a plan with these actions.
func (f *fixture) planTakeOver(want string) *conclavev1.SecretSync {
	f.Helper()
	in, actions := f.settings(), ""
	if actions, in.TakeOver = f.plan(&conclavev1.SyncPlanRequest{Sync: in, TakeOver: true}); actions != want {
		f.Errorf("the plan is %q, want %q", actions, want)
	}
	return in
}

func TestTakeOverRejectsAnOutdatedPlan(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.imported("a", "a", "1")
	f.putIn("", "app/a", "1")
	in := f.planTakeOver("")
	f.put("a", "1")
	f.rejects("sys/sync/out", in, "changed since the plan")
	for _, name := range []string{"a", "b"} {
		in = f.planTakeOver("take-over")
		f.imported(name, name, "2")
		f.rejects("sys/sync/out", in, "changed since the plan")
	}
}

func TestTakeOverHoldsBackASecretThatIsSelectedLater(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.imported("a", "legacy", "1")
	f.putIn("", "app/a", "1")
	f.add(f.settings())
	f.JSON(engine.Write, "sys/sync/out/pause", "")
	f.add(f.planTakeOver(""))
	f.put("a", "2")
	f.JSON(engine.Write, "sys/sync/out/resume", "")
	f.await("degraded conflict:1")
	f.expect("legacy", "1", "a", "")

	f.add(f.planTakeOver("none take-over"))
	f.await("current current:1")
	f.expect("legacy", "2", "a", "")
}

func TestTakeOverWaitsForAPlannedSecret(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.add(f.settings())
	f.JSON(engine.Write, "sys/sync/out/pause", "")
	f.imported("a", "legacy", "1")
	f.add(f.planTakeOver("take-over"))
	f.add(f.settings()) // as when the credential is replaced
	f.JSON(engine.Delete, "secret/data/app/a", "")
	f.JSON(engine.Write, "sys/sync/out/resume", "")
	f.await("current")
	f.failOver()
	f.put("a", "2")
	f.await("current current:1")
	f.expect("legacy", "2", "a", "")
}

func TestTakeOverEndsWithItsSync(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.add(f.settings())
	f.JSON(engine.Write, "sys/sync/out/pause", "")
	f.imported("a", "legacy", "1")
	f.add(f.planTakeOver("take-over"))
	f.remove(true)
	f.put("a", "2")
	f.add(f.settings())
	f.await("current current:1")
	f.expect("legacy", "1", "a", "2")
}

func TestTakeOverHoldsBackFieldsOfAFormerCopy(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	const value = `{"user":"app","pin":"1"}`
	f.put("db", value)
	former := f.settings()
	former.Prefix = "former/"
	f.add(former)
	f.await("current current:1")
	f.remove(false)
	f.putIn("dev", "app/db", value)
	in := f.planTakeOver("")
	in.PerField = true
	f.add(in)
	f.put("db", value)
	f.await("degraded conflict:2")
	f.expect("db/pin", "")
}

// A move deletes its source, so the sync deleted what programs still read in the store.
func TestAMoveDeletesNothingThatASyncWouldNotReplace(t *testing.T) {
	t.Parallel()
	f := setUp(t, destinationtest.AWS(t))
	f.imported("a", "legacy", "1")
	f.add(f.planTakeOver("take-over"))
	f.put("b", "2")
	f.await("current current:2")
	for _, route := range []string{"sys/move", "sys/move/check"} {
		for _, move := range [][2]string{{"app/a", "shop/a"}, {"app/a", "app/renamed"}, {"app/b", "shop/b"}} {
			f.rejects(route, &conclavev1.MoveSecretRequest{From: "secret/" + move[0], To: "secret/" + move[1]}, "the sync out would delete secret/"+move[0])
		}
	}
	f.Must(engine.Write, "sys/move", &conclavev1.MoveSecretRequest{From: "secret/app/a", To: "secret/shop/a", Copy: true})
	f.Must(engine.Write, "sys/move", &conclavev1.MoveSecretRequest{From: "secret/app/b", To: "secret/app/c"})
}
