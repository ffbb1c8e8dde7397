package scenarios_test

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

func readersOfDB(s *scenario.Stage) *conclavev1.Readers {
	s.Services.Readers.HandOver(s.Context())
	return s.Must(engine.Read, "sys/readers/secret/data/db", new(conclavev1.ReadersRequest)).(*conclavev1.Readers)
}

// expectInstances compares the readers of secret/db, each as INSTANCE=VERSION.
func expectInstances(s *scenario.Stage, current, stopped string) {
	s.Helper()
	describe := func(all []*conclavev1.Readers_Reader) string {
		var names []string
		for _, r := range all {
			names = append(names, fmt.Sprint(r.Instance, "=", r.Version))
		}
		slices.Sort(names)
		return strings.Join(names, " ")
	}
	if r := readersOfDB(s); describe(r.Readers) != current || describe(r.Stopped) != stopped {
		s.Errorf("current %q and stopped %q, want %q and %q", describe(r.Readers), describe(r.Stopped), current, stopped)
	}
}

func archiveInstances(s *scenario.Stage) {
	s.Advance(readers.RestartTime)
	defer s.RunJobs("instances", "readers")()
	<-time.After(readers.RestartTime)
}

func TestInstanceFromStartToStop(t *testing.T) {
	scenario.WithProgram(t, func(s, app *scenario.Stage) {
		app.ReadAs("a", "db")
		expectInstances(s, "a=0", "")
		app.ConfirmAs("a", "db", 1)
		s.Store("db", "second")
		app.ReadAs("a", "db")
		app.Write("sys/instances/a", `{"secrets": [{"path": "secret/data/db", "version": 2, "pending": true}]}`)
		expectInstances(s, "a=1", "")
		app.Write("sys/instances/a", `{}`)
		expectInstances(s, "", "a=2")
		app.ConfirmAs("a", "db", 3) // as after a restore
		expectInstances(s, "a=0", "")
		app.Op(engine.Delete, "sys/instances/a", "")

		s.Advance(time.Second)
		app.ReadAs("short", "db") // reported after its sign-off
		app.Op(engine.Delete, "sys/instances/short", "")
		expectInstances(s, "", "short=2")
		archiveInstances(s)
		s.ForgetReaders()
		expectInstances(s, "", "short=2")
		if err := cmp.Or(s.HasBelow(readers.InstancesPrefix, 0), s.HasBelow(readers.LinksPrefix, 0)); err != nil {
			s.Error(err)
		}
		if log := s.AuditText(); !strings.Contains(log, "secret/data/db=1") || !strings.Contains(log, readers.InstanceField) {
			s.Error("the audit log lacks the confirmed version or the reading instance")
		}
	})
}

func TestInstancesWriteNothingAfterARestart(t *testing.T) {
	scenario.WithProgram(t, func(s, app *scenario.Stage) {
		app.ReadAs("a", "db")
		app.ConfirmAs("a", "db", 1)
		expectInstances(s, "a=1", "") // the reported read makes the confirmed version certain
		before := s.Node.Index()
		s.Advance(10 * time.Hour)
		s.ForgetReaders()
		expectInstances(s, "a=1", "")
		app.ReadAs("a", "db")
		app.ConfirmAs("a", "db", 1)
		expectInstances(s, "a=1", "")
		if archiveInstances(s); s.Node.Index() != before {
			s.Errorf("%d writes", s.Node.Index()-before)
		}
	})
}

func TestInstancePermissions(t *testing.T) {
	scenario.WithProgram(t, func(s, app *scenario.Stage) {
		s.Store("db", "second")
		app.ConfirmAs("a", "db", 1)
		other := s.NewProgram()
		other.ConfirmAs("a", "db", 2)
		other.Op(engine.Delete, "sys/instances/a", "")
		expectInstances(s, "a=1", "a=2")

		s.Policy("app", `path "secret/data/other" { capabilities = ["read"] }`)
		for _, id := range []string{"a", "b"} {
			if skipped := app.ConfirmAs(id, "db", 2); len(skipped) != 1 {
				s.Errorf("%s confirmed without read access", id)
			}
		}
		app.Rejects(engine.Write, "sys/instances/a b", `{}`, "invalid instance")
		app.Rejects(engine.Write, "sys/instances/a", `{"host": "a\nb"}`, "control characters")
		app.Rejects(engine.Write, "sys/instances/a", `{"secrets": [{"path": "secret//db"}]}`, "empty segment")
		expectInstances(s, "a=1", "a=2")
		app.Op(engine.Delete, "sys/instances/a", "")
		expectInstances(s, "", "a=1 a=2")
	})
}

func TestInstanceLimit(t *testing.T) {
	scenario.WithProgram(t, func(s, app *scenario.Stage) {
		app.ConfirmAs("a", "db", 1)
		identity := readersOfDB(s).Readers[0].Id
		for first := 1; first < readers.MaxInstances; first += state.Piece {
			s.CommitDirectly(func(tx *state.Tx) error {
				for i := first; i < min(first+state.Piece, readers.MaxInstances); i++ {
					tx.Put(fmt.Sprint(readers.InstancesPrefix, identity, "/", i), new(engine.Record))
				}
				return nil
			})
		}
		app.ConfirmAs("a", "db", 1)
		s.NewProgram().ConfirmAs("b", "db", 1)
		app.ReadAs("c", "db")
		app.Rejects(engine.Write, "sys/instances/c", `{}`, "limit of 10000 instances")
		if expectInstances(s, "a=1 b=1", "c=1"); !readersOfDB(s).Stopped[0].Untracked {
			s.Error("the rejected instance is listed as if it had signed off")
		}
		registry := prometheus.NewRegistry()
		registry.MustRegister(s.Services.Readers)
		m, err := registry.Gather()
		if err != nil || m[0].Metric[0].Gauge.GetValue() != readers.MaxInstances+1 || m[1].Metric[0].Counter.GetValue() != 1 {
			s.Errorf("metrics: %v, %v", m, err)
		}
	})
}

func TestInstancesOfNamespacesAndRemovedSecrets(t *testing.T) {
	scenario.WithProgram(t, func(s, app *scenario.Stage) {
		team := s.NewNamespace("team")
		team.Store("db", "first")
		team.ReadAs("inner", "db")
		team.ConfirmAs("inner", "db", 1)
		app.ConfirmAs("outer", "db", 1)
		expectInstances(team, "inner=1", "")
		expectInstances(s, "outer=1", "")

		team.Op(engine.Delete, "sys/instances/inner", "")
		s.Op(engine.Delete, "secret/metadata/db", "")
		archiveInstances(s)
		s.Store("db", "another")
		expectInstances(team, "", "inner=1")
		expectInstances(s, "", "")
	})
}

// Only a periodic search removed the readers of a purged secret.
func TestNewSecretInheritsNoReaders(t *testing.T) {
	scenario.WithProgram(t, func(s, app *scenario.Stage) {
		s.NewProgram().Op(engine.Read, "secret/data/db", "")
		app.ConfirmAs("a", "db", 1)
		expectInstances(s, "=1 a=1", "")
		app.ReadAs("unreported", "db")
		app.ConfirmAs("unreported", "db", 1)
		s.Op(engine.Delete, "secret/metadata/db", "")
		s.Advance(time.Second)
		s.Store("db", "another")
		expectInstances(s, "", "")
		app.ReadAs("a", "db")
		expectInstances(s, "a=0", "")
	})
}

func TestOrdersFindAnInstanceAfterANewLogin(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	login := r.RunnerLogin()
	var accessors []string
	for range 2 {
		token, err := login()
		if err != nil {
			t.Fatal(err)
		}
		r.By(token).ConfirmAs("a", "ci/prod", 1)
		listed := r.Must(engine.Read, "sys/readers/secret/data/ci/prod", new(conclavev1.ReadersRequest)).(*conclavev1.Readers).Readers
		if len(listed) != 1 {
			t.Fatalf("readers: %v", listed)
		}
		accessors = append(accessors, listed[0].Id)
	}
	for _, accessor := range accessors {
		plan := r.PlanOf("token=" + accessor)
		if len(plan.Readers) != 1 || plan.Readers[0].Id != accessors[1] || len(plan.StoppedReaders) != 1 || plan.StoppedReaders[0].Id != accessors[0] {
			t.Errorf("plan: %v", plan)
		}
	}
}

// A person who signed off was hidden from the list, and was the first to be dropped from it.
func TestStoppedPeopleOutlastFinishedJobs(t *testing.T) {
	scenario.WithProgram(t, func(s, _ *scenario.Stage) {
		s.ReadAs("run", "db")
		s.Op(engine.Delete, "sys/instances/run", "")
		s.ReadAs("", "db") // an export
		expectInstances(s, "=1", "run=1")
		archiveInstances(s)
		for range readers.Most {
			s.NewProgram().Op(engine.Delete, "sys/readers/secret/data/db", "")
		}
		if r := readersOfDB(s); r.Forgotten != 2 || r.Stopped[len(r.Stopped)-1].Instance != "run" {
			s.Errorf("%d were dropped, and the oldest is %v", r.Forgotten, r.Stopped[len(r.Stopped)-1])
		}
	})
}

// Each replaced token stayed a current reader of its last version, and held all rotations.
func TestInstanceContinuesWithAnotherToken(t *testing.T) {
	scenario.WithProgram(t, func(s, first *scenario.Stage) {
		first.ReadAs("", "db") // as before an upgrade
		first.ConfirmAs("a", "db", 1)
		first.ConfirmAs("b", "db", 1)
		s.Advance(time.Minute)
		s.Store("db", "second")
		second := s.NewProgram()
		second.ConfirmAs("a", "db", 2)
		expectInstances(s, "=1 a=1 a=2 b=1", "")
		first.Write("auth/token/revoke-self", `{}`)
		expectInstances(s, "a=2 b=1", "=1 a=1")
		second.Op(engine.Delete, "sys/instances/a", "")
		archiveInstances(s)
		expectInstances(s, "b=1", "=1 a=1 a=2")

		s.Advance(readers.SilenceLimit)
		archiveInstances(s)
		expectInstances(s, "", "=1 a=1 a=2 b=1")
		for _, r := range readersOfDB(s).Stopped {
			if r.Untracked != (r.Instance == "b") {
				s.Errorf("only b may still run: %v", r)
			}
		}
	})
}

func TestInstancesAfterRestoreOrPromotion(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Store("db", "first")
	s.ConfirmAs("a", "db", 1)
	restored := s.Successor("second")
	expectInstances(restored, "", "")
	s.CommitDirectly(func(tx *state.Tx) error { tx.Promote(11); tx.BeginEpoch(11); return nil })
	expectInstances(s, "a=1", "")
	for name, s := range map[string]*scenario.Stage{"restore": restored, "promotion": s} {
		s.Store("db", "second")
		s.ConfirmAs("a", "db", 2)
		if expectInstances(s, "a=2", ""); len(readersOfDB(s).Gaps) == 0 {
			t.Errorf("after a %s, rotations would not wait for lost instances", name)
		}
	}
}

// The machines still have their caches, and orders must name them.
func TestARestoredClusterKnowsCaches(t *testing.T) {
	t.Parallel()
	const app = "sys/apps/web/shop/prod"
	s := scenario.New(t).Unseal()
	s.Write(app, `{"identity": "cert"}`)
	s.Write(app+"/cache", `{"max_age_seconds": 86400, "people": true}`)
	s.Store("web/shop/prod/db", "first")
	s.Write(app+"/caches/one", `{"host": "laptop", "secrets": [{"path": "secret/data/web/shop/prod/db", "version": 1}]}`)
	if got := fmt.Sprint(s.Successor("second").Op(engine.Read, app+"/servers", "")); !strings.Contains(got, "laptop") {
		t.Errorf("the cache is missing: %s", got)
	}
}
