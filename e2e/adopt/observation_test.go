//go:build accept && linux

package adopt

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestReadOnlyAdoptionObservesPrograms(t *testing.T) {
	t.Parallel()
	c := start(t)
	for name, test := range map[string]func(*testing.T, *company.Company, string){
		"ignored-link": ignoreALink, "unread-value": leaveAValueUnread, "compiled-copy": compileACopy, "failed-check": failTheCheck,
		"confirmed-elsewhere": failOnOneOfTwo, "broken-restart": breakTheRehearsal,
		"missed-keys": missKeys, "unrotatable": rotateOrdinaryPasswords, "certificates": renewCertificates,
		"environments": keepEnvironments, "tested-reload": onlyTestInTheReload, "second-secret": keepInASecondSecret,
		"copied-variable": keepInAVariable, "chance-open": openByChance, "outage": failToOpenInAnOutage, "routes": joinAndChangeAllRoutes,
		"renamed-unit": renameTheUnit, "always-checked": checkWithoutRestarts, "written-copy": writeACopy,
		"reused-password": reuseAPassword, "socket-account": rotateOnTheSocket,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, c, "web/"+name)
		})
	}
}

// runs installs the unit shop, whose start is a script, and returns the count of its starts.
func (s *server) runs(script string) *atomic.Int32 {
	starts := new(atomic.Int32)
	s.install("shop.service", func() error {
		starts.Add(1)
		_, err := s.as(0, script)
		return err
	})
	s.sh(script)
	return starts
}

func (s *server) sh(script string) string {
	s.t.Helper()
	out, err := s.as(0, script)
	must(s.t, err)
	return out
}

// command returns the path of a script, for --check or --reload.
func (s *server) command(name, script string) string {
	s.write("bin/"+name, "#!/bin/sh -e\ncd "+s.root+"\n"+script+"\n", 0, 0o700)
	return s.at("bin/" + name)
}

func (s *server) awaitStatus(want string) {
	s.t.Helper()
	testwait.Within(s.t, 3*time.Minute, func() error {
		if out, err := s.admin.Try(s.arguments("status")...); !strings.Contains(fmt.Sprint(out, err), want) {
			return fmt.Errorf("no %q in %s, %w", want, out, err)
		}
		return nil
	})
}

func lacks(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if strings.Contains(text, part) {
			t.Errorf("%q must not be in:\n%s", part, text)
		}
	}
}

// ignoreALink has a program that starts without a linked file.
func ignoreALink(t *testing.T, c *company.Company, app string) {
	s, text := newServer(t, c, app), "stripe.api_key="+apiKey("ignored")+"\n"
	s.write("srv/shop/app.properties", text, shop, 0o600)
	starts := s.runs(": >run/loaded; test -L srv/shop/app.properties || cat srv/shop/app.properties >run/loaded; cat srv/shop/*.env || :")
	works := func() {
		t.Helper()
		if s.isLink("srv/shop/app.properties") || s.sh("cat run/loaded") != text {
			t.Fatal("the program has lost its file")
		}
	}
	s.adopt(2, adoptShop, "restart twice", "but not the link", "was undone")
	works()

	s.write("srv/shop/mail.env", "MAIL_TOKEN="+apiKey("followed")+"\n", shop, 0o600)
	s.adopt(3, adoptShop, "mail.env is adopted", "app.properties was skipped: its program opened the file, but not the link")
	works()
	before := starts.Load()
	if s.adopt(3, adoptShop, "skip: its program opened"); starts.Load() != before {
		t.Error("a repetition has interrupted the program")
	}
}

// openByChance has a visitor who reads a file during the first restart only. That looks like a
// program that ignores links, so the advice must lead to an adoption.
func openByChance(t *testing.T, c *company.Company, app string) {
	s := newServer(t, c, app)
	s.write("srv/shop/.env", "STRIPE_KEY="+apiKey("visited")+"\n", shop, 0o600)
	s.runs("test ! -e visitor || cat srv/shop/.env; rm -f visitor")
	s.sh("touch visitor")
	s.adopt(2, adoptShop, "but not the link", "by chance, repeat the command")
	s.adopt(3, adoptShop, ".env is adopted")
	if !s.isLink("srv/shop/.env") {
		t.Error("the file stays in plaintext")
	}
}

// failToOpenInAnOutage boots without the agent. A dangling link looked like a file that never
// existed.
func failToOpenInAnOutage(t *testing.T, c *company.Company, app string) {
	s, text := newServer(t, c, app), "STRIPE_KEY="+apiKey("outage")+"\n"
	s.write("srv/shop/.env", text, shop, 0o600)
	s.runs("cat srv/shop/.env")
	s.adopt(3, adoptShop)
	s.runs("true")
	s.bootWithoutAgent()
	if _, err := s.as(shop, "test -r srv/shop/.env; ! cat srv/shop/.env"); err != nil {
		t.Errorf("the file must seem to exist, and fail to open: %v", err)
	}
	s.sh("! (. srv/shop/.env)")

	t.Log("A unit has the test of 0.6.0, until the next adoption.")
	s.sh("sed -i 's/test -f/test -e/' etc/systemd/system/shop.service.d/*")
	s.bootWithoutAgent()
	must(t, s.systemctl("start "+s.agentUnit()))
	s.adopt(3, adoptShop)
	s.bootWithoutAgent()
	s.sh("test -S srv/shop/.env")
	must(t, s.systemctl("start "+s.agentUnit()))
	testwait.Within(t, time.Minute, func() error { _, err := s.as(shop, "cat srv/shop/.env"); return err })
	contains(t, s.read("srv/shop/.env"), text)
}

// leaveAValueUnread has a service that a reload does not reach, and a job.
func leaveAValueUnread(t *testing.T, c *company.Company, app string) {
	s := newServer(t, c, app)
	s.write("srv/shop/.env", "STRIPE_KEY="+apiKey("service")+"\n", shop, 0o600)
	s.write("srv/shop/job.env", "JOB_KEY="+apiKey("job")+"\n", shop, 0o600)
	s.runs("cat srv/shop/.env >run/loaded")
	s.adopt(3, adoptShop+" --reload true --check true")
	s.adoptAs(s.admin.Input(apiKey("next")), 3, "replace stripe-key", "is confirmed by", "revoke the old value")
	contains(t, s.sh("cat run/loaded"), apiKey("next"))

	lacks(t, s.adoptAs(s.admin.Input(apiKey("later")), 3, "replace job-key", "not verified", "keep the old value valid"), "is confirmed", "revoke the old value")
	must(t, s.systemctl("stop "+s.agentUnit()), s.systemctl("start "+s.agentUnit()))
	s.awaitStatus("no program has read the new one")
	s.admin.Run("kv", "get", "secret/"+app+"/prod/job-key")
	testwait.Eventually(t, func() error {
		if out := s.admin.Run("kv", "readers", "secret/"+app+"/prod/job-key"); !strings.Contains(out, " unread ") {
			return fmt.Errorf("the cluster takes the value for read:\n%s", out)
		}
		return nil
	})
	contains(t, s.sh("cat srv/shop/job.env"), apiKey("later"))
	s.awaitStatus("job-key: revoke the old value")
}

// compiled returns a script that logs in with a copy of db.env.
func compiled(name string) string {
	return strings.Replace(psql, "srv/shop/db.env", name, 1) + " >/dev/null"
}

func requireLogin(t *testing.T, pg *dbtest.Server, password string, works bool) {
	t.Helper()
	if _, err := pg.Query("shop", password, "SELECT 1"); (err == nil) != works {
		t.Fatalf("the login must work: %t, but got %v", works, err)
	}
}

// compileACopy has a deployment that writes a copy after the adoption.
func compileACopy(t *testing.T, c *company.Company, app string) {
	s, old := newServer(t, c, app), awkward(app)
	pg := postgreSQL(t, old)
	s.writeURL(pg, old)
	s.runs("true")
	s.adopt(3, adoptShop)
	const deploy = "mkdir -p srv/shop/release; cat srv/shop/db.env >srv/shop/release/config.cache"
	s.sh(deploy)
	s.adopt(3, "status", "config.cache has a plaintext copy of postgresql-shop")
	s.adopt(3, "rotate --yes", "not rotated", "config.cache would keep a copy, which the restart did not rewrite")
	requireLogin(t, pg, old, true)

	s.adopt(3, adoptShop+" --reload "+s.command("compile", deploy))
	s.adopt(0, "rotate postgresql-shop --every 30d --yes", "is confirmed by", "the old one is rejected")
	requireLogin(t, pg, old, false)
	s.sh(compiled("srv/shop/release/config.cache"))

	// The agents rehearse too.
	rotate := []string{"env", "rotate", "postgresql-shop", "--app", app, "--env", "prod", "--yes"}
	s.sh("cp srv/shop/release/config.cache srv/shop/worker.cache")
	_, _ = s.admin.Try(rotate...) // it fails if it sees the postponement
	s.awaitStatus("worker.cache would keep a copy")
	s.sh(compiled("srv/shop/worker.cache") + "; rm srv/shop/worker.cache")
	second := s.stored("postgresql-shop", "password")
	s.admin.Begin(rotate...)
	testwait.Within(t, 3*time.Minute, func() error {
		if _, err := pg.Query("shop", second, "SELECT 1"); err == nil {
			return fmt.Errorf("the password has not changed")
		}
		_, err := s.as(0, compiled("srv/shop/release/config.cache"))
		return err
	})
}

// withHiddenCopy adopts a server whose program logs in with a copy outside the adopted paths.
func withHiddenCopy(t *testing.T, c *company.Company, app string, pg *dbtest.Server, password string) *server {
	s := newServer(t, c, app)
	s.writeURL(pg, password)
	s.sh("mkdir -p var; cat srv/shop/db.env >var/hidden")
	s.runs("cat srv/shop/db.env; test ! -e var/follows || cat srv/shop/db.env >var/hidden")
	s.adopt(3, adoptShop+" --check "+s.command("check", compiled("var/hidden")))
	return s
}

func failTheCheck(t *testing.T, c *company.Company, app string) {
	old := awkward(app)
	pg := postgreSQL(t, old)
	s := withHiddenCopy(t, c, app, pg, old)
	lacks(t, s.adopt(3, "rotate --yes", "the database has the previous password again", "version 3 is confirmed"), "version 2 is confirmed", "the old one is rejected")
	s.sh(compiled("var/hidden") + "; " + psql)
	lacks(t, s.adopt(3, "status", "is exposed"), "may still work")

	s.sh("touch var/follows")
	s.adopt(0, "rotate --yes", "the old one is rejected")
	requireLogin(t, pg, old, false)
	s.sh(compiled("var/hidden"))
}

// failOnOneOfTwo keeps the new password, because the old one would lock the other server out.
func failOnOneOfTwo(t *testing.T, c *company.Company, app string) {
	old := awkward(app)
	pg := postgreSQL(t, old)
	failing, working := withHiddenCopy(t, c, app, pg, old), withHiddenCopy(t, c, app, pg, old)
	working.sh("touch var/follows")
	// Either server can get the first turn. This one is still restarting if the other has failed
	// first.
	working.runs("sleep 5; cat srv/shop/db.env >var/hidden")
	lacks(t, failing.adopt(3, "rotate --yes", "--check failed", "the old one is rejected"), "is confirmed by")
	requireLogin(t, pg, old, false)
	working.sh(compiled("var/hidden"))
}

// breakTheRehearsal has programs that would not survive their next restart.
func breakTheRehearsal(t *testing.T, c *company.Company, app string) {
	old := awkward(app)
	pg, servers := postgreSQL(t, old), []*server{newServer(t, c, app), newServer(t, c, app), newServer(t, c, app)}
	var starts []*atomic.Int32
	for i, s := range servers {
		s.writeURL(pg, old)
		starts = append(starts, s.runs(psql+"; test ! -e broken"))
		s.adopt(3, fmt.Sprint(adoptShop, " --rehearse=", i > 0))
		starts[i].Store(0)
		must(t, os.WriteFile(s.at("broken"), nil, 0o600))
	}
	servers[0].adopt(3, "rotate --yes", "not rotated", "the restart with the present values failed", "nothing was restarted")
	requireLogin(t, pg, old, true)
	if starts[0].Load() != 0 || starts[1].Load()+starts[2].Load() != 1 {
		t.Errorf("want one restart, on a server that allows it, but got %d, %d and %d", starts[0].Load(), starts[1].Load(), starts[2].Load())
	}
}

// runsWithEnvironment installs a unit whose process gets db.env as its environment. Only that
// process is added to the server's /proc.
func (s *server) runsWithEnvironment(unit string) (logIn func() error) {
	var running atomic.Pointer[exec.Cmd]
	stop := func() {
		if c := running.Swap(nil); c != nil {
			_ = errors.Join(os.RemoveAll(s.at(fmt.Sprint("proc/", c.Process.Pid))), c.Process.Kill(), c.Wait())
		}
	}
	s.t.Cleanup(stop)
	start := func() error {
		stop()
		c := exec.Command("/bin/sleep", "infinity")
		line, err := s.as(0, "set -a; . srv/shop/db.env; env | grep ^DATABASE_URL=")
		c.Env = []string{strings.TrimSpace(line)}
		if err = errors.Join(err, c.Start()); err != nil {
			return err
		}
		running.Store(c)
		_, err = s.as(0, fmt.Sprintf("mkdir -p proc/%d; cd proc/%[1]d; ln -s /proc/%[1]d/environ /proc/%[1]d/stat .; echo 0::/system.slice/%s >cgroup", c.Process.Pid, unit))
		return err
	}
	s.install(unit, start)
	must(s.t, start())
	return func() error {
		_, err := s.as(0, fmt.Sprintf("echo '%s' >run/environment; %s", running.Load().Env[0], compiled("run/environment")))
		return err
	}
}

// keepEnvironments has a reload that opens the file, as systemd does for an EnvironmentFile, and a
// unit that is not named.
func keepEnvironments(t *testing.T, c *company.Company, app string) {
	s, old := newServer(t, c, app), awkward(app)
	pg := postgreSQL(t, old)
	s.writeURL(pg, old)
	named, forgotten := s.runsWithEnvironment("shop.service"), s.runsWithEnvironment("worker.service")
	s.adopt(3, adoptShop+" --check true --reload "+s.command("reload", "cat srv/shop/db.env >/dev/null"))
	lacks(t, s.adopt(3, "rotate --yes", "not rotated", "worker.service (process", "would keep it in its environment"), "shop.service (process")
	must(t, named(), forgotten())

	s.adopt(3, adoptShop+" --unit worker")
	s.adopt(0, "rotate --yes", "the old one is rejected")
	must(t, named(), forgotten())
}

// keepInASecondSecret has a server and its client, whose equal keys are separate secrets.
func keepInASecondSecret(t *testing.T, c *company.Company, app string) {
	s, key := newServer(t, c, app), apiKey("shared")[8:] // without the prefix that identifies one credential
	s.write("srv/shop/server.env", "API_KEY="+key+"\n", shop, 0o600)
	s.runs("cat srv/shop/*.env")
	s.adopt(3, adoptShop)
	s.write("srv/shop/client.env", "CLIENT_TOKEN="+key+"\n", shop, 0o600)
	s.adopt(3, adoptShop, "separate secrets")
	lacks(t, s.adoptAs(s.admin.Input(apiKey("next")), 3, "replace api-key", "client-token still has an earlier value"), "revoke the old value")
	s.adopt(3, "replace api-key --revoked", "client-token still has an earlier value")
	s.adoptAs(s.admin.Input(apiKey("next")), 3, "replace client-token", "client-token: revoke the old value")
}

// onlyTestInTheReload has a reload that opens the file, and a program that keeps what it has.
func onlyTestInTheReload(t *testing.T, c *company.Company, app string) {
	old := awkward(app)
	s, pg := newServer(t, c, app), postgreSQL(t, old)
	s.writeURL(pg, old)
	s.runs("cat srv/shop/db.env >run/loaded")
	adoption := adoptShop + " --reload " + s.command("reload", "cat srv/shop/db.env >/dev/null")
	s.adopt(3, adoption, "The units restart after each --reload")
	s.adopt(0, "rotate --yes", "the old one is rejected", "has no --check")
	s.sh(compiled("run/loaded"))

	s.adopt(0, adoption+" --check "+s.command("check", compiled("run/loaded")))
	s.adopt(0, "rotate postgresql-shop --yes", "the old one is rejected")
	s.sh(compiled("run/loaded"))
}

// keepInAVariable has another service, on another host, that has imported the same URL.
func keepInAVariable(t *testing.T, c *company.Company, app string) {
	s, old := newServer(t, c, app), apiKey(app)[8:]
	pg := postgreSQL(t, old)
	s.writeURL(pg, old)
	s.runs(psql)
	s.adopt(3, adoptShop)
	reports := []string{"--app", app + "-reports", "--env", "prod"}
	token := filepath.Join(t.TempDir(), "token")
	c.Lead.Run("app", "create", app+"-reports", "--env", "prod", "--identity", "cert", "--out", token)
	c.Lead.Input("postgres://shop:" + old + "@" + pg.Address() + "/postgres").Run(append([]string{"env", "set", "--yes", "DATABASE_URL=-"}, reports...)...)
	host := c.NewUser("reports")
	host.Run("enroll", "--token-file", token)
	program := host.Start(slices.Concat([]string{"run", "--group", "web"}, reports, []string{"--", "sh", "-c", "echo started; exec sleep 600"})...)
	program.Await("started")
	testwait.Eventually(t, func() error {
		if out := c.Lead.Run(append([]string{"env", "inspect", "DATABASE_URL"}, reports...)...); !strings.Contains(out, "running on") {
			return errors.New(out)
		}
		return nil
	})
	s.adopt(3, "rotate --yes", "not rotated", "-reports/prod/config#DATABASE_URL")
	requireLogin(t, pg, old, true)
	program.Stop()
	s.adopt(0, "rotate --yes", "the old one is rejected")
}
