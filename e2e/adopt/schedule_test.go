//go:build accept && linux

package adopt

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestInterruptedRotationOfTheReleaseGetsASchedule(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "it builds release 0.4.0")
	needRoot(t)
	c, first := company.StartBuild(t, harness.Build{Commit: harness.Release04}), awkward("release")
	c.Alice.Run("team", "create", "web", "--admin", "lead")
	pg, web1, web2 := postgreSQL(t, first), newServer(t, c, "web/shop"), newServer(t, c, "web/shop")
	servers := []*server{web1, web2}
	for _, s := range servers {
		s.writeURL(pg, first)
		s.adopt(3, "ROOT/srv/shop --reload true --yes")
	}
	rotateInFormat4(t, c, pg)
	web1.interruptRotation(pg)
	leftover := web1.stored("postgresql-shop.pending", "password")
	testwait.Eventually(t, func() error { _, err := pg.Query("shop", leftover, "SELECT 1"); return err })

	c.Upgrade(harness.Build{Instrumented: true})
	for _, s := range servers {
		must(t, s.systemctl("stop "+s.agentUnit()), s.systemctl("start "+s.agentUnit()))
		s.agent.Await("ready")
	}
	await := func(text string, args ...string) {
		t.Helper()
		testwait.Within(t, 2*time.Minute, func() error {
			if out, err := web1.admin.Try(args...); !strings.Contains(fmt.Sprint(out, err), text) {
				return fmt.Errorf("no %q in %s, %w", text, out, err)
			}
			return nil
		})
	}
	const rotation = "rotate postgresql-shop --every 15m"
	await("add --yes", web1.arguments(rotation)...) // the storage format rises
	web1.adopt(0, rotation+" --yes", "the old one is rejected", "is rotated every 15m")
	web1.adopt(0, "status")
	web2.adopt(2, "undo --yes", "a schedule rotates")
	attended := web1.stored("postgresql-shop", "password")

	c.Advance(20 * time.Minute)
	await(`"retired_version": "3"`, "read", "secret/metadata/web/shop/prod/postgresql-shop", "-o", "json")
	for _, s := range servers {
		testwait.Eventually(t, func() error { _, err := s.as(shop, psql); return err })
	}
	for i, old := range []string{first, leftover, attended} {
		if _, err := pg.Query("shop", old, "SELECT 1"); err == nil {
			t.Errorf("version %d works", i+1)
		}
	}

	web1.adopt(0, "status")
	web2.write("deployed", web2.read("srv/shop/db.env"), shop, 0o600)
	must(t, os.Rename(web2.at("deployed"), web2.at("srv/shop/db.env")))
	await("is not confirmed", web1.arguments("status --timeout 1s")...)
	c.Advance(20 * time.Minute)
	await("has not confirmed version 4", web1.arguments("status --timeout 1s")...)
	_, err := web2.as(shop, psql)
	must(t, err)
}

// rotateInFormat4 uses today's command, and a password that was adopted as an API key.
func rotateInFormat4(t *testing.T, c *company.Company, pg *dbtest.Server) {
	s, old := newServer(t, c, "web/blog"), apiKey("blog")
	pg.Exec("CREATE ROLE blog LOGIN PASSWORD '" + old + "'")
	s.write("srv/shop/.env", "STRIPE_KEY="+old+"\n", shop, 0o600)
	s.adopt(3, "ROOT/srv/shop --reload true --yes")
	for _, step := range [][2]string{{" --every 30d", "0.5.0 on all nodes"}, {"", "the old one is rejected"}} {
		x := exec.Command(harness.Binary(t, harness.Build{}), s.arguments("rotate stripe-key --yes --account postgresql://blog@"+pg.Address()+step[0])...)
		x.Env = append(c.Cluster.Environment(), "HOME="+s.admin.Home, s.path)
		out, _ := x.CombinedOutput()
		contains(t, string(out), step[1])
	}
	_, err := pg.Query("blog", s.stored("stripe-key", "api_key"), "SELECT 1")
	must(t, err)
}

// interruptRotation stops the command while its committed change waits for a missing standby.
func (s *server) interruptRotation(pg *dbtest.Server) {
	pg.Exec("ALTER SYSTEM SET synchronous_standby_names = 'missing'")
	pg.Stop()
	pg.Start()
	rotation := s.admin.Start(s.arguments("rotate --yes")...)
	testwait.Eventually(s.t, func() error {
		_, err := pg.Query(pg.User, pg.Password, "SELECT 1 / count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
		return err
	})
	rotation.Stop()
	pg.Exec("ALTER SYSTEM RESET synchronous_standby_names", "SELECT pg_reload_conf()")
}
