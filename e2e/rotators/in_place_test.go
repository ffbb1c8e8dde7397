//go:build accept && linux

package rotators

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestACancelKeepsThePasswordThatWorks(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.use("postgresql", "postgres", s.startPostgreSQL())
	s.run(s.server, "--", "sleep", "3600")
	s.env("schedule DATABASE_URL --every 30d --in-place --yes")
	holder, err := s.primary.Login(s.primary.User, s.primary.Password)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := holder.Query("BEGIN; LOCK pg_authid IN SHARE MODE"); err != nil {
		t.Fatal(err)
	}
	s.Lead.Run("write", shopSchedule, "dry_run=false")
	testwait.Eventually(t, func() error {
		if rows, err := s.primary.Query(s.primary.User, s.primary.Password, "SELECT 1 FROM pg_stat_activity WHERE usename = 'shop' AND wait_event_type = 'Lock'"); len(rows) == 0 {
			return cmp.Or(err, errors.New("ALTER ROLE does not wait yet"))
		}
		return nil
	})
	s.Lead.Run("write", shopSchedule+"/control", "action=cancel")
	holder.Close()
	s.await("the end", func(x shopStatus) bool { return x.State.Step == "" })
	s.server.Run(shopArgs("run", "--", "sh", "-c", `psql -X "$DATABASE_URL" -c 'SELECT 1'`)...)
}

func TestInPlaceBehindAPooler(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	pg := s.startPostgreSQL()
	listed := dbtest.PgBouncer(t, pg, "shop", s.first)
	s.use("postgresql", "postgres", listed, pg)
	s.run(s.server, "--", "sleep", "3600")
	first := s.current()
	s.env("schedule DATABASE_URL --in-place --yes")
	wantText(t, outputOf(s.Lead, shopArgs("env rotate DATABASE_URL --yes")...), "rotation has failed", "auth_query")
	s.await("the undo", func(x shopStatus) bool { return x.State.Step == "" })
	wantText(t, s.env("list"), "rotation-failed")
	s.servers = []*dbtest.Server{dbtest.PgBouncer(t, pg), pg}
	s.wantLogin(first, true)

	s.env("set --yes --ref", "DATABASE_URL=postgresql://shop:${secret/web/shop/prod/DATABASE_URL#value|url}@"+s.servers[0].Address()+"/postgres")
	s.env("schedule DATABASE_URL --yes --every 15m")
	job := s.run(s.server, "--on-change", "ignore", "--", "sleep", "3600")
	s.Advance(16 * time.Minute)
	s.await("a postponement", func(x shopStatus) bool { return strings.Contains(x.State.Failure, "takes no changes") })
	wantText(t, s.env("list"), "rotation-postponed")
	s.wantLogin(first, true)
	job.Stop()
	s.Advance(5 * time.Minute)
	if proof := s.awaitProof(1).State.Proof; len(proof.RejectedAt) != 2 {
		t.Errorf("the proof does not name both addresses: %+v", proof)
	}
	s.wantLogin(first, false)
	s.wantLogin(s.current(), true)
	s.server.Run(shopArgs("run", "--", "sh", "-c", `psql -X "$DIRECT_URL" -c 'SELECT 1'`)...)
}

func TestALeakStaysOpenForOtherHosts(t *testing.T) {
	t.Parallel()
	s := startShop(t, 10)
	s.primary = dbtest.MariaDB(t)
	s.primary.Exec("CREATE USER shop@'%' IDENTIFIED BY '"+s.first+"', shop@localhost IDENTIFIED BY '"+s.first+"', shop@'10.%' IDENTIFIED BY '"+s.first+"'", "GRANT ALL ON test.* TO shop@'%'")
	s.use("mysql", "test", s.primary)
	s.env("leaked DATABASE_URL --yes")
	s.Lead.Run("write", shopSchedule+"/schedule", "rotator=database")
	wantText(t, s.unfinished("rotate DATABASE_URL --yes --here"), "may still work", "shop@% at", "shop@localhost")
	if err := s.primary.LoginOnSocket("shop", s.current().password); err != nil {
		t.Fatalf("the account for the socket has not changed: %v", err)
	}
	wantText(t, s.env("list"), "leaked")
	s.Developer.Denied(shopArgs("env rotate DATABASE_URL --revoked --yes")...)
	wantText(t, s.env("list"), "leaked")
	s.primary.Exec("DROP USER shop@'10.%'")
	s.env("rotate DATABASE_URL --revoked --yes")
	wantText(t, s.env("list"), "!leaked")
	wantText(t, s.env("inspect DATABASE_URL"), "Stated revoked")
}

// The release has changed the password, and its worker is lost before the report.
func TestARotationOfTheReleaseCompletes(t *testing.T) {
	t.Parallel()
	c := company.StartBuild(t, harness.Build{Commit: harness.NewestRelease})
	pg, first := dbtest.PostgreSQL(t), rand.Text()
	pg.Exec("CREATE ROLE shop LOGIN PASSWORD '" + first + "'")
	args := func(words string, more ...string) []string {
		return append(strings.Fields(words+" --app payments/billing -e prod"), more...)
	}
	c.Lead.Input(pg.URL("shop", first, "postgres")).Run(args("env set KEY=-")...)
	c.Lead.Run("write", keySchedule, "every=30d")
	const steps, secret = "sys/apps/payments/billing/prod/steps/", "secret=" + company.Prod + "/KEY"
	host, _ := os.Hostname()
	type step struct {
		Step, Claim string
		Pending     struct{ Value string }
	}
	for _, name := range []string{"create", "set"} {
		var s step
		testwait.Eventually(t, func() error {
			if s = decoded[step](t, c.Server.Run("write", steps+"claim", secret, "host="+host, "-o", "json")); s.Step != name {
				return fmt.Errorf("claimed %q instead of %s", s.Step, name)
			}
			return nil
		})
		if name == "set" {
			pg.Exec("ALTER ROLE shop PASSWORD '" + s.Pending.Value + "'")
		}
		c.Server.Run("write", steps+"report", secret, "claim="+s.Claim)
	}
	c.Lead.Run(args("env schedule KEY --pause")...)
	c.Upgrade(harness.Build{})
	c.Server.Start(args("run --group web", "--", "sleep", "3600")...)
	testwait.Within(t, 2*time.Minute, func() error {
		if s := decoded[keyStatus](t, c.Lead.Run("read", keySchedule, "-o", "json")).State; s.Proof.Version != 1 || !slices.Contains(s.Notes, "paused") {
			return fmt.Errorf("want a proof, and the pause: %+v", s)
		}
		return nil
	})
	c.Server.Run(args("run", "--", "sh", "-c", `psql -X "$KEY" -c 'SELECT 1'`)...)

	wantText(t, c.Lead.Run(args("env schedule KEY --yes --overlap")...), "shop_b cannot log in")
	if err := pg.Script(c.Lead.Run(args("env schedule KEY --sql")...)); err != nil {
		t.Fatal(err)
	}
	wantText(t, outputOf(c.Lead, args("env rotate KEY --yes")...), "new value works")
	c.Server.Run(args("run", "--", "sh", "-c", `psql -X "$KEY" -c 'SELECT 1'`)...)
}
