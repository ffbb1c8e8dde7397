//go:build accept && linux

package rotators

import (
	"crypto/rand"
	"fmt"
	mathrand "math/rand/v2"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// survivesCrashes has the schedule rotate while three instances are busy. The worker or the leader
// is killed at each step.
func (s *busyShop) survivesCrashes(migration func(n int) []string) (former []account) {
	for range 3 {
		s.runBusy(s.server)
	}
	worker := s.startStriker()
	s.schedule("--every", "15m", "--on", "web/rotator")
	strikes := [][2]string{{"worker-after", "kill"}, {"worker-after", "pause"}, {"worker-before", "kill"}, {"worker-before", "pause"}}
	steps := []string{"create", "set", "test", "finish"}
	var points []string
	for _, strike := range strikes[:testsize.Rounds(4, 2)] {
		for _, step := range steps {
			points = append(points, strike[0]+" "+step+" "+strike[1])
		}
	}
	worker.arm(points[0])
	for n := 0; len(points) > 0; n++ {
		former = append(former, s.current())
		if isWayBack := former[n].user == "shop_b"; !isWayBack {
			s.Advance(15 * time.Minute)
		}
		for range steps {
			worker.recover(points[0], points[1:min(2, len(points))]...)
			points = points[1:]
		}
		if proof := s.awaitProof(n + 1).State.Proof; len(proof.RejectedAt) != len(s.servers) {
			s.t.Errorf("the proof does not name each address: %+v", proof)
		}
		now := s.current()
		for _, statement := range migration(n) {
			if _, err := s.servers[0].Query(now.user, now.password, statement); err != nil {
				s.t.Errorf("%s as %s: %v", statement, now.user, err)
			}
		}
	}
	for _, a := range former {
		s.wantLogin(a, false)
	}
	s.wantLogin(s.current(), true)
	s.wantNoFailures(anyError, "go")
	return former
}

// migrationIn changes the table that the other account has created.
func migrationIn(schema string) func(int) []string {
	return func(n int) []string {
		previous := "orders"
		if n > 0 {
			previous = fmt.Sprint("added", n-1)
		}
		return []string{fmt.Sprintf("CREATE TABLE %sadded%d (id int)", schema, n), "ALTER TABLE " + schema + previous + " ADD COLUMN note text"}
	}
}

func TestOverlapOnPostgreSQL(t *testing.T) {
	t.Parallel()
	s := startShop(t, 5)
	s.usePostgreSQL(2 * time.Second)
	if former := s.survivesCrashes(migrationIn("")); former[0].user != "shop" || former[1].user != "shop_b" {
		t.Error("the accounts do not alternate")
	}
}

func TestOverlapOnMariaDB(t *testing.T) {
	t.Parallel()
	s := startShop(t, 5)
	s.useMariaDB(2 * time.Second)
	for _, a := range s.survivesCrashes(migrationIn("test.")) {
		if err := s.primary.LoginOnSocket(a.user, a.password); !passwordError.MatchString(fmt.Sprint(err)) {
			t.Errorf("a former password of shop@localhost: %v", err)
		}
	}
	if err := s.primary.LoginOnSocket("shop", s.current().password); err != nil {
		t.Errorf("the current password of shop@localhost: %v", err)
	}
}

func TestOverlapOnMySQL(t *testing.T) {
	testsize.FullOnly(t, "it needs MySQL")
	t.Parallel()
	s := startShop(t, 5)
	s.primary = dbtest.MySQL(t)
	s.primary.Exec("CREATE TABLE test.orders (id int)", "CREATE USER shop IDENTIFIED BY '"+s.first+"'", "GRANT ALL ON test.* TO shop")
	s.use("mysql", "test", s.primary)
	s.survivesCrashes(migrationIn("test."))
}

func TestAStoppedRolloutKeepsBothPasswords(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.use("postgresql", "postgres", s.startPostgreSQL())
	s.runBusy(s.server)
	s.runBusy(s.server.With("REJECT=shop_b"))
	s.schedule("--every", "30d")
	dump := s.run(s.server, "--on-change", "ignore", "--", "sleep", "3600")
	// A policy shortens the grace period, because logins do not last a day.
	s.Alice.Run("rotation", "policy", "create", "short", "path=secret/web/shop/prod/DATABASE_URL", "max_age=30d", "grace=10m")
	former := s.current()
	wantText(t, s.unfinished("rotate DATABASE_URL --yes"), "stays valid", "Waiting for")
	canceled := s.current()
	s.await("a stopped rollout", func(x shopStatus) bool { return strings.Contains(fmt.Sprint(x.State.WaitingFor), "has stopped") })
	wantText(t, outputOf(s.Lead, shopArgs("env rotate DATABASE_URL --yes")...), "not rotated again", "--finish")
	s.Advance(11 * time.Minute)
	s.awaitListed("rotation-postponed")
	s.wantLogin(former, true)
	s.wantLogin(canceled, true)

	wantText(t, s.unfinished("rotate DATABASE_URL --cancel"), "previous value again")
	if s.current() != former {
		t.Fatal("the former value is not current again")
	}
	// The dump has the restored password already, so it delays nothing.
	s.await("the end", func(x shopStatus) bool { return x.State.Outcome == "canceled" })
	if !dump.Running() {
		t.Errorf("the dump was stopped:\n%s", dump.Output())
	}
	s.wantLogin(former, true)
	s.wantLogin(canceled, false)
	wantText(t, s.env("list"), "!rotation-", "!unproven")
	s.wantNoFailures(anyError, "go")
}

func TestOnlyAnAdminMovesASchedule(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	old := s.startPostgreSQL()
	s.use("postgresql", "postgres", old)
	program := s.runBusy(s.server)
	s.schedule("--every", "30d")
	moved := old.Clone()
	passwords := func(server *dbtest.Server) string {
		rows, err := server.Query(server.User, server.Password, "SELECT md5(rolpassword) FROM pg_authid WHERE rolname LIKE 'shop%' ORDER BY rolname")
		return fmt.Sprint(rows, err)
	}
	before := passwords(old)
	const target = "secret/web/shop/prod/DATABASE_URL"
	edit := fmt.Sprintf("DATABASE_URL=postgresql://${%s#id|url}:${%[1]s#value|url}@%s/postgres", target, moved.Address())
	s.Developer.Run(shopArgs("env set --yes --ref", edit)...)
	wantText(t, s.env("list"), "rotation-postponed")
	s.Developer.Denied(shopArgs("env schedule DATABASE_URL --yes")...)
	s.Developer.Denied(shopArgs("env schedule DATABASE_URL --sql")...)
	s.Developer.Run("write", "sys/rotation/rotate/"+target, "compromised=false")
	s.await("a postponement", func(x shopStatus) bool { return strings.Contains(x.State.Failure, moved.Address()) })
	wantText(t, outputOf(s.Lead, shopArgs("env rotate DATABASE_URL --yes")...), "the schedule does not have", "env schedule")
	if passwords(old) != before || passwords(moved) != before || strings.Contains(moved.Log(), "authentication failed") {
		t.Error("a server was changed or contacted before an admin saved the address")
	}

	wantText(t, s.env("schedule DATABASE_URL --yes"), "Ready")
	program.Stop()
	s.Lead.Run("write", shopSchedule, "dry_run=false")

	// A job is the only worker, and starts with the new password.
	user := s.server.Run(shopArgs("run --on-change ignore", "--", "sh", "-c", `psql -XAt "$DATABASE_URL" -c 'SELECT session_user'`)...)
	if strings.TrimSpace(user) != "shop_b" || passwords(old) != before || passwords(moved) == before {
		t.Errorf("the job ran as %q, or the wrong server was rotated", user)
	}
}

func TestALeakReplacesBothAccounts(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.usePostgreSQL(0)
	s.runBusy(s.server)
	s.schedule()
	s.run(s.server, "--on-change", "ignore", "--", "sleep", "3600") // it keeps the rotation on the second account
	wantText(t, s.unfinished("rotate DATABASE_URL --yes"), "stays valid")
	leaked, planted := s.current(), account{"shop", rand.Text()}
	intruder, err := s.primary.Login(leaked.user, leaked.password)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := intruder.Query("ALTER ROLE shop PASSWORD '" + planted.password + "'"); err != nil {
		t.Fatal(err)
	}
	other, err := s.primary.Login(planted.user, planted.password)
	if err != nil {
		t.Fatal(err)
	}
	s.env("leaked DATABASE_URL --yes")
	wantText(t, s.env("rotate DATABASE_URL --compromised --yes"), "the old one is rejected", "connected to the pooler")
	s.wantLogin(leaked, false)
	s.wantLogin(planted, false)
	s.wantLogin(s.current(), true)
	for _, session := range []*dbtest.Session{intruder, other} {
		if _, err := session.Query("SELECT 1"); err == nil {
			t.Error("a session of the intruder is still open")
		}
	}
}

func TestHundredsOfRotationsOnPostgreSQL(t *testing.T) {
	testsize.FullOnly(t, "it takes many minutes")
	testsize.Alone(t)
	s := startShop(t, 20)
	s.usePostgreSQL(300 * time.Millisecond)
	s.rotateUnderFaults(func() { // the pooler's are the only old ones
		s.primary.Exec("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename LIKE 'shop%' AND backend_start < now() - interval '1.5 s'")
	})
}

func TestHundredsOfRotationsOnMariaDB(t *testing.T) {
	testsize.FullOnly(t, "it takes many minutes")
	testsize.Alone(t)
	s := startShop(t, 20)
	s.useMariaDB(0)
	s.rotateUnderFaults(func() { s.primary.Exec("KILL USER shop") })
}

func (s *busyShop) rotateUnderFaults(killConnections func()) {
	const python, rotations = "/usr/bin/python3", 200
	if exec.Command(python, "-c", "import sqlalchemy, psycopg2, pymysql").Run() != nil {
		s.t.Skip("needs the Debian packages python3-sqlalchemy, python3-psycopg2 and python3-pymysql")
	}
	client, _ := filepath.Abs("testdata/busy.py")
	s.runBusy(s.server)
	s.run(s.server, "--", python, client, s.log)
	worker, random := s.startStriker(), mathrand.New(mathrand.NewPCG(testsize.Seed(s.t), 0))
	s.schedule("--every", "30d", "--on", "web/rotator")
	var former []account
	faults := map[string]int{}
	for n := 1; n <= rotations; { // a way back counts too
		former = append(former, s.current())
		fault := []string{"kill", "pause", "connections", "connections", "none", "none", "none", "none"}[random.IntN(8)]
		point := []string{"worker-before ", "worker-after "}[random.IntN(2)] + []string{"create ", "set ", "test ", "finish "}[random.IntN(4)] + fault
		strikes := fault == "kill" || fault == "pause"
		if strikes {
			worker.arm(point)
		}
		faults[fault]++
		s.Lead.Run("write", shopSchedule, "dry_run=false")
		if strikes {
			worker.recover(point)
		}
		n = s.await(fmt.Sprint("a proof for version ", n, " after ", point), func(x shopStatus) bool {
			if fault == "connections" && random.IntN(4) == 0 {
				killConnections()
			}
			if x.State.Outcome == "failed" { // instead of waiting for the automatic retry
				faults["failed step"]++
				_, _ = s.Lead.Try("write", shopSchedule, "dry_run=false")
			}
			return x.State.Proof.Version >= n && x.State.Outcome == "done"
		}).Version
	}
	s.t.Logf("%d rotations: %v", rotations, faults)
	for _, a := range former {
		s.wantLogin(a, false)
	}
	s.wantLogin(s.current(), true)
	s.wantNoFailures(passwordError, "go", "python")
}

func TestAMigrationAndACopyKeepTheOldPassword(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.primary = dbtest.MariaDB(t)
	s.primary.Exec("CREATE USER shop IDENTIFIED BY '"+s.first+"'", "GRANT ALL ON test.* TO shop")
	s.use("mysql", "test", s.primary)
	s.run(s.server, "--", "sleep", "3600")
	s.schedule()
	migration := s.Developer.Start(shopArgs("run --on-change ignore", "--", "sleep", "3600")...)
	s.awaitText("inspect DATABASE_URL", "running on")
	former := s.current()
	s.Lead.Run("write", shopSchedule, "dry_run=false")
	waitsOnlyForThePerson := func(x shopStatus) bool {
		return len(x.State.WaitingFor) == 1 && strings.HasPrefix(x.State.WaitingFor[0], "person ")
	}
	s.await("only the migration", waitsOnlyForThePerson)
	s.wantLogin(former, true)

	copied := dbtest.MariaDB(t)
	const via = "mysql_native_password USING PASSWORD('%s')"
	copied.Exec(fmt.Sprintf("CREATE USER shop IDENTIFIED VIA "+via+" OR "+via, former.password, s.current().password), "GRANT ALL ON test.* TO shop")
	migration.Stop()
	s.awaitProof(1)

	s.primary, s.servers = copied, []*dbtest.Server{copied}
	if err := copied.Script(s.env("schedule DATABASE_URL --sql")); err != nil {
		t.Fatal(err)
	}
	s.env("set --yes --ref", "DATABASE_URL=mysql://shop:${secret/web/shop/prod/DATABASE_URL#value|url}@"+copied.Address()+"/test")
	wantText(t, s.env("schedule DATABASE_URL --dry-run"), "no longer rotated")
	wantText(t, s.env("schedule DATABASE_URL --yes"), "Not ready: version 1 was revoked, but works at "+copied.Address(), "!was rejected")
	s.awaitListed("rotation-failed")
	s.Lead.Run("write", shopSchedule, "dry_run=false")
	s.awaitProof(2)
	s.wantLogin(former, false)
	wantText(t, s.env("list"), "!rotation-", "!unproven")
}

func TestALeakOvertakesARotationWithoutItsReplica(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	primary := s.startPostgreSQL()
	replica := primary.Standby(0)
	s.use("postgresql", "postgres", primary, replica)
	s.run(s.server, "--", "sleep", "3600")
	s.schedule()
	s.run(s.server, "--on-change", "ignore", "--", "sleep", "3600")
	first := s.current()
	s.Lead.Run("write", shopSchedule, "dry_run=false")
	s.await("the overlap", func(x shopStatus) bool { return x.State.Step == "grace" })
	leaked := s.current()
	replica.Stop()
	s.servers = s.servers[:1]

	s.Lead.Run("write", shopSchedule, "compromised=true")
	s.awaitText("inspect DATABASE_URL", "is not replaced yet")
	s.await("the third password, and a failed proof", func(x shopStatus) bool { return x.Version == 3 && x.State.Failure != "" })
	s.wantLogin(first, false)
	s.wantLogin(leaked, false)
	s.wantLogin(s.current(), true)
	s.awaitListed("leaked")

	replica.Start()
	s.awaitProof(2)
	wantText(t, s.env("list"), "!leaked", "!rotation-", "!unproven")
}

// After a restore from before a leak, the database has neither password that the cluster knows.
// Each password that PostgreSQL accepts is the current one, or is reported with its account.
func TestReportsAgreeWithPostgreSQLAfterOverlap(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.use("postgresql", "postgres", s.startPostgreSQL())
	s.run(s.server, "--", "sleep", "3600")
	s.schedule()
	hasPassword := func() bool {
		rows, err := s.primary.Query(s.primary.User, s.primary.Password, "SELECT 1 FROM pg_authid WHERE rolname = 'shop_b' AND rolpassword IS NOT NULL")
		if err != nil {
			t.Fatal(err)
		}
		return len(rows) > 0
	}
	leaked := s.current()
	s.env("schedule DATABASE_URL --in-place --yes")
	s.awaitListed("unproven")
	s.env("leaked DATABASE_URL --yes")
	wantText(t, outputOf(s.Lead, shopArgs("env rotate DATABASE_URL --compromised --yes")...), "idle account shop_b")
	s.wantLogin(leaked, false)
	s.awaitListed("leaked")
	if !hasPassword() {
		t.Error("the idle account has no password, but is reported")
	}

	if err := s.primary.Script(s.env("schedule DATABASE_URL --sql")); err != nil || hasPassword() {
		t.Fatalf("the SQL has not locked the idle account: %v", err)
	}
	s.env("rotate DATABASE_URL --revoked --yes")
	s.wantLogin(s.current(), true)
	if listed := s.env("list"); strings.Contains(listed, "leaked") || strings.Contains(listed, "unproven") {
		t.Errorf("only the current password works, but env list says:\n%s", listed)
	}
}

func TestSQLNeverRestoresALeakedPassword(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.use("postgresql", "postgres", s.startPostgreSQL())
	s.run(s.server, "--", "sleep", "3600")
	s.schedule()
	leaked := s.current()
	s.primary.Exec("ALTER ROLE shop PASSWORD 'changed-after-the-leak'", "ALTER ROLE shop_b PASSWORD 'lost-in-the-restore'")
	if _, err := s.primary.Login("shop_b", "lost-in-the-restore"); err != nil {
		t.Fatal(err)
	}
	wantText(t, outputOf(s.Lead, shopArgs("env rotate DATABASE_URL --compromised --yes")...), "--sql")

	if err := s.primary.Script(s.env("schedule DATABASE_URL --sql")); err != nil {
		t.Fatal(err)
	}
	s.wantLogin(leaked, false)
	wantText(t, s.env("rotate DATABASE_URL --compromised --yes"), "the old one is rejected")
	s.wantLogin(leaked, false)
	s.wantLogin(s.current(), true)
}

func TestAProofNamesTheSessionsOfOtherHosts(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.primary = dbtest.MariaDB(t)
	s.primary.Exec("CREATE USER shop@'%' IDENTIFIED BY '"+s.first+"', shop@localhost IDENTIFIED BY '"+s.first+"'", "GRANT ALL ON test.* TO shop@'%'")
	s.use("mysql", "test", s.primary, s.primary)
	s.run(s.server, "--", "sleep", "3600")
	s.schedule()
	wantText(t, s.env("rotate DATABASE_URL --compromised --yes"), "the old one is rejected", "such as shop@localhost, stay open")
	wantText(t, outputOf(s.Lead, shopArgs("env rollback DIRECT_URL --yes")...), "revokes its earlier values")
	s.primary.Exec("DROP USER shop@localhost")
	wantText(t, s.env("rotate DATABASE_URL --compromised --yes"), "the old one is rejected", "!stay open")
}
