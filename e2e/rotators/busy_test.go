//go:build accept && linux

package rotators

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"net/url"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// TestMain makes the test binary a busy client, if its arguments are "busy LOG".
func TestMain(m *testing.M) {
	if len(os.Args) != 3 || os.Args[1] != "busy" {
		os.Exit(m.Run())
	}
	if err := runBusy(os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

// openPool returns one that logs in several times a second.
func openPool(address string) (*sql.DB, error) {
	u, err := url.Parse(address)
	if err != nil {
		return nil, err
	}
	driver, source := "pgx", address+"?default_query_exec_mode=simple_protocol"
	if u.Scheme == "mysql" {
		password, _ := u.User.Password()
		driver, source = "mysql", fmt.Sprintf("%s:%s@tcp(%s)%s", u.User.Username(), password, u.Host, u.Path)
	}
	pool, err := sql.Open(driver, source)
	if err == nil {
		pool.SetConnMaxLifetime(400 * time.Millisecond)
	}
	return pool, err
}

// runBusy writes a line for each query. It is unhealthy if REJECT names its account.
func runBusy(path string) error {
	if rejected := os.Getenv("REJECT"); rejected != "" && strings.Contains(os.Getenv("DATABASE_URL"), "//"+rejected+":") {
		return errors.New("this instance cannot use the account")
	}
	out, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	var pools []*sql.DB
	for _, name := range []string{"DATABASE_URL", "DIRECT_URL", "REPLICA_URL"} {
		if address := os.Getenv(name); address != "" {
			pool, err := openPool(address)
			if err != nil {
				return err
			}
			pools = append(pools, pool)
		}
	}
	running, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	for sleep.For(running, 100*time.Millisecond) {
		for _, pool := range pools {
			if err := pool.QueryRow("SELECT count(*) FROM orders").Scan(new(int)); err != nil {
				fmt.Fprintln(out, "failed go:", strings.Join(strings.Fields(err.Error()), " "))
			} else {
				fmt.Fprintln(out, "ok go")
			}
		}
	}
	return nil
}

// busyShop is the service web/shop in prod, whose team has an admin and a developer.
type busyShop struct {
	*company.Company
	t      *testing.T
	server *company.User
	// primary has the administrator. The variables name all of servers.
	primary *dbtest.Server
	servers []*dbtest.Server
	first   string
	log     string
}

const shopSchedule = "sys/apps/web/shop/prod/rotations/DATABASE_URL"

func startShop(t *testing.T, speedup int) *busyShop {
	return openShop(t, company.StartFaster(t, speedup))
}

func openShop(t *testing.T, c *company.Company) *busyShop {
	s := &busyShop{Company: c, t: t, first: rand.Text(), log: filepath.Join(t.TempDir(), "queries")}
	s.Alice.Run("team", "create", "web", "--admin", "lead")
	s.Lead.Run("write", "sys/teams/web/add", "member=developer", "role=developer", "environments=prod")
	s.server = s.NewUser("shop")
	token := filepath.Join(s.server.Home, "token")
	s.Lead.Run("app", "create", "web/shop", "--env", "prod", "--identity", "cert", "--out", token)
	s.server.Run("enroll", "--token-file", token)
	return s
}

func shopArgs(words string, more ...string) []string {
	return append(strings.Fields(words+" --app web/shop -e prod"), more...)
}

func (s *busyShop) env(words string, more ...string) string {
	s.t.Helper()
	return s.Lead.Run(shopArgs("env "+words, more...)...)
}

// unfinished is env for a command that must exit with code 3.
func (s *busyShop) unfinished(words string) string {
	s.t.Helper()
	out, workRemains := s.Lead.Begin(shopArgs("env " + words)...)
	if !workRemains {
		s.t.Errorf("env %s exits with code 0, although an old value works:\n%s", words, out)
	}
	return out
}

// use stores a URL for each server, in the order DATABASE_URL, DIRECT_URL, REPLICA_URL.
func (s *busyShop) use(scheme, database string, servers ...*dbtest.Server) {
	s.servers = servers
	for i, server := range servers {
		name := []string{"DATABASE_URL", "DIRECT_URL", "REPLICA_URL"}[i]
		s.Lead.Input(fmt.Sprintf("%s://shop:%s@%s/%s", scheme, s.first, server.Address(), database)).Run(shopArgs("env set " + name + "=-")...)
		testwait.Eventually(s.t, func() error {
			_, err := server.Query("shop", s.first, "SELECT 1")
			return err
		})
	}
}

func (s *busyShop) startPostgreSQL() *dbtest.Server {
	s.primary = dbtest.PostgreSQL(s.t)
	s.primary.Exec("CREATE ROLE shop LOGIN CONNECTION LIMIT 80 PASSWORD '"+s.first+"'", "CREATE SCHEMA store AUTHORIZATION shop",
		`ALTER ROLE shop SET search_path = store, "$user"`, "CREATE TABLE store.orders (id int)", "ALTER TABLE store.orders OWNER TO shop")
	return s.primary
}

func (s *busyShop) usePostgreSQL(lag time.Duration) {
	pg := s.startPostgreSQL()
	s.use("postgresql", "postgres", dbtest.PgBouncer(s.t, pg), pg, pg.Standby(lag))
}

func (s *busyShop) useMariaDB(lag time.Duration) {
	primary, replica := dbtest.MariaDBWithReplica(s.t, lag)
	s.primary = primary
	primary.Exec("CREATE TABLE test.orders (id int)", "CREATE USER shop@'%' IDENTIFIED BY '"+s.first+"', shop@localhost IDENTIFIED BY '"+s.first+"'", "GRANT ALL ON test.* TO shop@'%', shop@localhost")
	testwait.Eventually(s.t, func() error {
		_, err := replica.Query("shop", s.first, "SELECT 1 FROM test.orders")
		return err
	})
	s.use("mysql", "test", primary, replica)
}

// run starts an instance, and waits until the cluster knows it. Without flags, it has the group
// web.
func (s *busyShop) run(as *company.User, command ...string) *company.Process {
	s.t.Helper()
	count := func() int {
		return decoded[struct{ Total int }](s.t, s.Lead.Run("read", "sys/apps/web/shop/prod/rollout", "-o", "json")).Total
	}
	if command[0] == "--" {
		command = append([]string{"--group", "web"}, command...)
	}
	before := count()
	p := as.Start(shopArgs("run --jitter 1s", command...)...)
	testwait.Eventually(s.t, func() error {
		if count() == before {
			return errors.New("the instance has not reported: " + p.Output())
		}
		return nil
	})
	return p
}

func (s *busyShop) runBusy(as *company.User) *company.Process {
	self, _ := os.Executable()
	return s.run(as, "--", self, "busy", s.log)
}

type shopStatus struct {
	Version int
	Check   *struct{ Problem string }
	State   struct {
		Step, Failure, Outcome string
		ReturningTo            string   `json:"returning_to"`
		WaitingFor             []string `json:"waiting_for"`
		Proof                  struct {
			Version    int
			RejectedAt []string `json:"rejected_at"`
			NotCovered []string `json:"not_covered"`
		}
	}
}

// await returns the first status that is wanted.
func (s *busyShop) await(what string, wanted func(shopStatus) bool) (status shopStatus) {
	s.t.Helper()
	testwait.Within(s.t, 3*time.Minute, func() error {
		out, err := s.Lead.Try("read", shopSchedule, "-o", "json")
		if err != nil {
			return err
		}
		if status = decoded[shopStatus](s.t, out); !wanted(status) {
			sleep.For(s.t.Context(), time.Second/4) // each attempt starts a process
			return fmt.Errorf("want %s: %+v", what, status)
		}
		return nil
	})
	return status
}

// awaitListed waits for a status in "env list", such as one that needs the clocks to have moved.
func (s *busyShop) awaitListed(status string) {
	s.t.Helper()
	s.awaitText("list", status)
}

// awaitText waits for a text in the output of an env command.
func (s *busyShop) awaitText(command, text string) {
	s.t.Helper()
	testwait.Eventually(s.t, func() error {
		if out := outputOf(s.Lead, shopArgs("env "+command)...); !strings.Contains(out, text) {
			return fmt.Errorf("want %s in:\n%s", text, out)
		}
		return nil
	})
}

func (s *busyShop) awaitProof(version int) shopStatus {
	s.t.Helper()
	return s.await(fmt.Sprint("a proof for version ", version), func(x shopStatus) bool { return x.State.Proof.Version >= version })
}

// schedule saves one with overlap, and prepares the database as its output says.
func (s *busyShop) schedule(flags ...string) {
	s.t.Helper()
	wantText(s.t, s.env("schedule DATABASE_URL --yes", flags...), "Not ready", "--sql")
	if err := s.primary.Script(s.env("schedule DATABASE_URL --sql")); err != nil {
		s.t.Fatal(err)
	}
	testwait.Eventually(s.t, func() error { // a replica lags
		if out := s.env("schedule DATABASE_URL --yes"); !strings.Contains(out, "Ready") {
			return errors.New(out)
		}
		return nil
	})
}

type account struct{ user, password string }

func (s *busyShop) current() account {
	u, err := url.Parse(strings.TrimSpace(s.env("get DATABASE_URL")))
	if err != nil {
		s.t.Fatal("DATABASE_URL is no URL")
	}
	password, _ := u.User.Password()
	return account{u.User.Username(), password}
}

var passwordError = regexp.MustCompile(`(?i)authentication failed|auth failed|access denied|28P01|no such user`)

// wantLogin asks each server, and not Conclave.
func (s *busyShop) wantLogin(a account, works bool) {
	s.t.Helper()
	for _, server := range s.servers {
		_, err := server.Query(a.user, a.password, "SELECT 1")
		isRejected := !works && passwordError.MatchString(fmt.Sprint(err))
		if !isRejected && (!works || err != nil) {
			s.t.Errorf("%s at %s: want a login: %t, got %v", a.user, server.Address(), works, err)
		}
	}
}

// wantNoFailures fails for the failed queries that match, and for a client that made none.
func (s *busyShop) wantNoFailures(matching *regexp.Regexp, clients ...string) {
	s.t.Helper()
	text, _ := os.ReadFile(s.log)
	var failures []string
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "failed") && matching.MatchString(line) {
			failures = append(failures, line)
		}
	}
	s.t.Logf("%d queries, of which %d failed for any reason", strings.Count(string(text), "\n"), strings.Count(string(text), "\nfailed"))
	if len(failures) > 0 {
		s.t.Errorf("%d queries failed:\n%s", len(failures), strings.Join(failures[:min(len(failures), 10)], ""))
	}
	for _, client := range clients {
		if !strings.Contains(string(text), "ok "+client) {
			s.t.Errorf("no query of the %s client succeeded", client)
		}
	}
}

var anyError = regexp.MustCompile(``)

// wantText fails unless a text has each part, and lacks those that begin with "!".
func wantText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if unwanted, negated := strings.CutPrefix(part, "!"); strings.Contains(text, unwanted) == negated {
			t.Errorf("want %q in:\n%s", part, text)
		}
	}
}

// outputOf includes the error of a command.
func outputOf(u *company.User, args ...string) string {
	out, err := u.Try(args...)
	return fmt.Sprint(out, err)
}

// striker is the only worker of the shop, and can be stopped at a step.
type striker struct {
	*busyShop
	user    *company.User
	process *company.Process
	file    string
}

func (s *busyShop) startStriker() *striker {
	w := &striker{busyShop: s, file: filepath.Join(s.t.TempDir(), "strike")}
	w.user = enrollWorker(s.Company, s.Lead, "web").With("CONCLAVE_STRIKE=" + w.file)
	w.start()
	return w
}

func (w *striker) start() {
	w.process = w.user.Start("rotation", "serve", w.t.TempDir(), "--app", "web/rotator", "-e", "prod")
}

// arm names the points at which the worker is killed, or pauses while the leader is killed.
func (w *striker) arm(points ...string) {
	if err := os.WriteFile(w.file, []byte(strings.Join(points, "\n")), 0o600); err != nil {
		w.t.Fatal(err)
	}
}

// recover waits for the worker to reach an armed point, arms the next ones, and has the rotation
// continue.
func (w *striker) recover(point string, next ...string) {
	w.t.Helper()
	testwait.Within(w.t, 3*time.Minute, func() error {
		if !w.process.Running() || w.process.Paused() {
			return nil
		}
		return fmt.Errorf("the worker has not reached %s:\n%s", point, w.process.Output())
	})
	w.arm(next...)
	if strings.HasSuffix(point, "kill") {
		w.Advance(121 * time.Second) // its claim
		w.start()
		return
	}
	leader := w.KillLeader()
	w.process.Signal(syscall.SIGCONT)
	w.Restart(leader)
}
