//go:build accept && linux

package rotators

import (
	"crypto/rand"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/setupsql"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestALaterPropertyPostponesAllButALeak(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.use("postgresql", "postgres", s.startPostgreSQL())
	s.run(s.server, "--", "sleep", "3600")
	s.schedule()
	first := s.current()
	s.primary.Exec("CREATE POLICY own ON store.orders USING (session_user = 'shop')")
	s.Lead.Run("write", shopSchedule, "dry_run=false")
	s.awaitListed("rotation-postponed")
	wantText(t, s.env("schedule DATABASE_URL --yes"), "Not ready: the row-security policy own on store.orders uses session_user")
	wantText(t, s.env("schedule DATABASE_URL --dry-run"), "pg_cancel_backend")
	if err := s.primary.Script(s.env("schedule DATABASE_URL --sql")); !strings.Contains(fmt.Sprint(err), "uses session_user") {
		t.Errorf("the SQL accepts the account: %v", err)
	}
	if s.current() != first {
		t.Fatal("the account was rotated")
	}
	wantText(t, s.env("schedule DATABASE_URL --in-place --dry-run"), "in place", "!--overlap")

	wantText(t, outputOf(s.Lead, shopArgs("env rotate DATABASE_URL --compromised --yes")...), "The leaked password is rejected", "uses session_user")
	s.wantLogin(first, false)
	s.wantLogin(s.current(), true)
}

func TestSQLOfAnEarlierReleasePostponesAllButALeak(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.primary = dbtest.MariaDB(t)
	s.primary.Exec("CREATE USER shop IDENTIFIED BY '"+s.first+"'", "GRANT ALL ON test.* TO shop")
	s.use("mysql", "test", s.primary)
	s.run(s.server, "--", "sleep", "3600")
	s.schedule()
	first := s.current()
	s.primary.Exec("DROP PROCEDURE " + setupsql.Inspection("shop")) // 0.6.0 created only the other one
	s.Lead.Run("write", shopSchedule, "dry_run=false")
	s.awaitListed("rotation-postponed")
	wantText(t, s.env("inspect DATABASE_URL"), "not inspected", "conclave env schedule DATABASE_URL", "--sql")
	s.wantLogin(first, true)

	wantText(t, s.env("rotate DATABASE_URL --compromised --yes"), "the old one is rejected")
	s.wantLogin(first, false)
	second := s.current()
	if err := s.primary.Script(s.env("schedule DATABASE_URL --sql")); err != nil {
		t.Fatal(err)
	}
	wantText(t, s.env("rotate DATABASE_URL --yes"), "the old one is rejected")
	s.wantLogin(second, false)
	s.wantLogin(s.current(), true)
}

// On MySQL, the account has what the SQL of 0.6.0 granted.
func TestALeakIsReplacedInPlaceWithoutTheProcedure(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, db *dbtest.Server, privileges string) {
		s := startShop(t, 10)
		s.primary = db
		db.Exec("CREATE USER shop IDENTIFIED BY '"+s.first+"'", "GRANT ALL ON test.* TO shop", "GRANT "+privileges+" ON *.* TO shop")
		s.use("mysql", "test", db)
		s.Lead.Run("write", shopSchedule+"/schedule", "rotator=database/overlap")
		for i, build := range []harness.Build{{}, {Commit: harness.NewestRelease}} {
			worker, leaked := s.server.Using(build).Start(shopArgs("rotation serve", t.TempDir())...), s.current()
			wantText(t, outputOf(s.Lead, shopArgs("env rotate DATABASE_URL --yes")...), "cannot keep two passwords", "--sql")
			s.wantLogin(leaked, true)
			s.Lead.Begin(shopArgs("env rotate DATABASE_URL --compromised --yes")...)
			s.awaitProof(i + 1)
			s.wantLogin(leaked, false)
			s.wantLogin(s.current(), true)
			wantText(t, s.env("inspect DATABASE_URL"), "database/overlap", "Sessions that were already open stay open")
			worker.Stop()
		}
	}
	t.Run("MariaDB", func(t *testing.T) { check(t, dbtest.MariaDB(t), "USAGE") })
	t.Run("MySQL", func(t *testing.T) {
		testsize.FullOnly(t, "it needs MySQL")
		check(t, dbtest.MySQL(t), "APPLICATION_PASSWORD_ADMIN")
	})
}

func TestOverlapOfTheNewestRelease(t *testing.T) {
	t.Parallel()
	release := harness.Build{Commit: harness.NewestRelease}
	c := company.StartBuild(t, release)
	type database struct {
		*dbtest.Server
		scheme, path string
	}
	pg, maria := dbtest.PostgreSQL(t), dbtest.MariaDB(t)
	pg.Exec("CREATE ROLE shop LOGIN")
	maria.Exec("CREATE USER shop")
	databases := map[string]database{"POSTGRESQL": {pg, "postgresql", "/postgres"}, "MARIADB": {maria, "mysql", "/information_schema"}}
	if !testsize.Short() {
		mySQL := dbtest.MySQL(t)
		mySQL.Exec("CREATE USER shop")
		databases["MYSQL"] = database{mySQL, "mysql", "/information_schema"}
	}
	args := func(words string, more ...string) []string {
		return append(strings.Fields(words+" --app payments/billing -e prod"), more...)
	}
	const schedules = "sys/apps/payments/billing/prod/rotations/"
	await := func(name string, wanted func(shopStatus) bool) {
		t.Helper()
		testwait.Within(t, 3*time.Minute, func() error {
			status := decoded[shopStatus](t, c.Lead.Run("read", schedules+name, "-o", "json"))
			if wanted(status) {
				return nil
			}
			sleep.For(t.Context(), time.Second/4) // each attempt starts a process
			return fmt.Errorf("%s: %+v", name, status)
		})
	}
	logIn := func(db database, value string) error {
		u, _ := url.Parse(strings.TrimSpace(value))
		password, _ := u.User.Password()
		_, err := db.Query(u.User.Username(), password, "SELECT 1")
		return err
	}
	// rotateWith takes the version with which PostgreSQL's rotation must end.
	rotateWith := func(build harness.Build, user string, version int) {
		t.Helper()
		worker := c.Server.Using(build).Start(args("rotation serve", t.TempDir())...)
		defer worker.Stop()
		for name, db := range databases {
			former := c.Lead.Run(args("env get " + name)...)
			c.Lead.Run("write", schedules+name, "dry_run=false")
			var last shopStatus
			await(name, func(x shopStatus) bool {
				if x.State.Outcome == "waiting" {
					_, _ = c.Lead.Try("write", schedules+name+"/control", "action=finish") // the rotation may have ended
				}
				last = x
				return x.State.Outcome == "done"
			})
			current := c.Lead.Run(args("env get " + name)...)
			if err := logIn(db, current); err != nil || logIn(db, former) == nil {
				t.Fatalf("%s accepts the password before version %d, or rejects the new one: %v", name, last.Version, err)
			}
			isAsWanted := last.Version == version && strings.Contains(current, "//"+user+":")
			if db.Server == pg && !isAsWanted {
				t.Errorf("want version %d with the account %s: %+v", version, user, last)
			}
		}
	}

	for name, db := range databases {
		own := rand.Text()
		db.Exec("ALTER USER shop " + map[string]string{"postgresql": "PASSWORD", "mysql": "IDENTIFIED BY"}[db.scheme] + " '" + own + "'")
		c.Lead.Input(db.scheme + "://shop:" + own + "@" + db.Address() + db.path).Run(args("env set " + name + "=-")...)
		c.Lead.Run("write", schedules+name+"/schedule", "rotator=database/overlap")
		if err := db.Script(c.Lead.Run(args("env schedule --sql " + name)...)); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
	}
	rotateWith(harness.Build{}, "shop_b", 2) // the release has no way back
	c.Upgrade(harness.Build{})
	rotateWith(harness.Build{}, "shop", 3)
	c.Lead.Run("app", "create", "payments/jobs", "--env", "prod")
	for name, db := range databases { // the SQL of that release has recorded no schedule
		second := strings.Fields("--service payments/jobs -e prod")
		c.Lead.Input(strings.TrimSpace(c.Lead.Run(args("env get " + name)...))).Run(append([]string{"env", "set", name + "=-"}, second...)...)
		c.Lead.Run("write", "sys/apps/payments/jobs/prod/rotations/"+name+"/schedule", "worker=payments/billing")
		wantText(t, fmt.Sprint(db.Script(c.Lead.Run(append([]string{"env", "schedule", name, "--sql"}, second...)...))), "belongs to another schedule")
		c.Lead.Run(append([]string{"env", "schedule", name, "--stop"}, second...)...)
	}
	rotateWith(release, "shop", 5)
}
