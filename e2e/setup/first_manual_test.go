//go:build accept && linux

package setup

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/hosts"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testfile"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// shopServer is the deployed program. It logs in to its database five times a second.
const shopServer = `#!/bin/sh
echo started
while sleep 0.2; do
  test -z "$DATABASE_URL" || psql "$DATABASE_URL" -Atc "SELECT 'logged in as ' || session_user"
done
`

// site has the machines of the first manual.
type site struct {
	open         func(terminal string) *terminal
	adapt        []string
	backup       string
	rebootServer func()
	// databaseURL has the first password. showLog is a command for the terminal web1.
	databaseURL, showLog string
}

// The eight pages run in order, at terminals. At full size, they run from the package on Debian
// hosts with systemd. Common mistakes follow. All output and the console must use the words of the
// pages, and each suggested command must work.
func TestFirstManual(t *testing.T) {
	t.Parallel()
	var s site
	password := rand.Text()
	if testsize.Short() {
		s = localSite(t, password)
	} else {
		s = debianSite(t, password)
	}
	r := &reader{t: t, open: s.open, adapt: strings.NewReplacer(s.adapt...), terminals: map[string]*terminal{}, taken: map[suggestion]bool{}, admin: "ada"}
	r.answers = s.answers(r)
	awaitOutput := func(terminal, command, want string) (output string) {
		testwait.Eventually(t, func() error {
			if output = r.terminal(terminal).run(command); !strings.Contains(output, want) {
				return fmt.Errorf("%s lacks %q:\n%s", command, want, output)
			}
			return nil
		})
		return output
	}
	r.atHeading = map[string]func(){
		"Stop the trial": func() { r.terminal("cluster").interrupt(); r.suggested = nil },
		"Create a service": func() {
			r.terminal("ada").run(`mkdir -p ~/shop; printf 'LOG_LEVEL=debug\nPORT=3000\nSTRIPE_KEY=%s\n' $(openssl rand -hex 16) >~/shop/.env`)
		},
		"After a reboot": func() {
			s.rebootServer()
			awaitOutput("ada", "conclave status || true", "key shares required")
		},
		"Join a team": func() { // git clone
			r.terminal("sam").run("mkdir -p ~/shop; cat >~/shop/.conclave-app.toml <<'END'\n" + r.terminal("ada").run("cat .conclave-app.toml") + "END")
		},
		"Change a running service": func() {
			awaitOutput("web1", s.showLog, "started")
			awaitOutput("ada", "conclave env rollout --env prod", "1 of 1")
		},
		"Manage a schedule": func() {
			if log := awaitOutput("web1", s.showLog, "logged in as shop_b"); strings.Contains(log, "authentication failed") {
				t.Errorf("the rotation has failed a login:\n%s", log)
			}
			if out := r.terminal("ada").run("! psql '" + s.databaseURL + "' -c ''"); !strings.Contains(out, "password authentication failed") {
				t.Errorf("the first password gets: %s", out)
			}
		},
		"Grant temporary access": func() { // the previous section says how to replace a lost invitation
			out := r.terminal("ada").run("conclave team remove web carl >/dev/null; conclave team add web carl --role viewer --env dev --invite >/dev/null")
			if strings.Contains(out, "credentials") || !strings.Contains(out, "'conclave login'") {
				t.Errorf("a person who never had a login gets: %s", out)
			}
		},
		"Reset a login": func() { r.terminal("sam").run("! conclave env get PORT") },
	}
	pages := testguide.Path(t, "First steps")
	want := []string{
		"get-started/try.md", "get-started/setup.md", "get-started/join.md", "get-started/variables.md",
		"get-started/deploy.md", "get-started/rotate.md", "get-started/team.md", "get-started/recipes.md",
	}
	if fmt.Sprint(pages) != fmt.Sprint(want) {
		t.Fatalf("the index lists %v, want %v", pages, want)
	}
	for _, page := range pages {
		r.follow(page)
	}
	for heading := range r.atHeading {
		t.Errorf("no page has the heading %q", heading)
	}
	r.terminal("ada").run(`psql "$(conclave env get --env prod DATABASE_URL)" -c ''`)

	r.hire()
	r.takeAdvice()
	r.makeMistakes(everydayCommands)
	if testsize.Short() { // the test cannot reach the loopback address of a Debian host, whose log has systemd's words
		r.browse("sam")
		r.browse("kim")
		r.shown = append(r.shown, shown{"the log of web1", r.terminal("web1").run("grep ^conclave: ~/log")})
	}
	r.makeMistakes(removals)
	checkVocabulary(t, r.shown)
}

// answers are those that the pages describe.
func (s site) answers(r *reader) map[string]func(output string) string {
	always := func(answer string) func(string) string { return func(string) string { return answer } }
	shares, typed := regexp.MustCompile(`Share \d:\s+(\S+)`), 0
	invitees := []string{`ada +(cv-invite\S+)`, `(cv-invite\S+)`}
	return map[string]func(string) string{
		`^(Service \[|Address for clients|Key shares \[|Names of their holders|SSH public key|Slack webhook|Console URL).*: $|^Press Enter.* $`: always(""),
		`^Operators: $`:                       always("ada, ben"),
		`^First team: $`:                      always("web"),
		`^Choice: $`:                          always("shares"),
		`^Backup bucket.*: $`:                 always(s.backup),
		`^(New password|Repeat).*: $`:         always(harness.NewPassword()),
		`^Passcode.*: $`:                      harness.PasscodeOnScreen,
		`DATABASE_URL \(hidden\): $`:          always(s.databaseURL),
		`^PORT \(hidden\): $`:                 always("3000"),
		`(_KEY|_DSN|_PASSWORD) \(hidden\): $`: func(string) string { return rand.Text()[:20] },
		`^Service token: $`:                   func(string) string { return r.last(`(cv-service\S+)`) },
		`^Invitation.*: $`: func(string) string {
			pattern := invitees[0]
			invitees = invitees[len(invitees)-1:]
			return r.last(pattern)
		},
		`^(Key share|Next key share).*\(hidden\): $`: func(output string) string {
			typed++
			return shares.FindAllStringSubmatch(r.seen+output, -1)[typed%3][1]
		},
	}
}

// localSite has a home directory for each machine, and functions in place of sudo and systemd.
func localSite(t *testing.T, password string) site {
	m, pg, root := newMachine(t), dbtest.PostgreSQL(t), t.TempDir()
	pg.Exec("CREATE ROLE shop LOGIN PASSWORD '"+password+"'", "CREATE DATABASE shop OWNER shop")
	m.must(testfile.Write(root+"/program", []byte(shopServer), 0o700))
	functions := map[string]string{
		"server": `sudo() { [[ $1 == dpkg ]] || "$@" --timeout 2m --config ` + m.node.ConfigFile() + "; }",
		"web1": `sudo() { "$@"; }
			systemctl() { touch ~/log; (set -a; . ~/shop.env; exec $(sed -n 's/^ExecStart=//p' ~/shop.service)) </dev/null &>~/log & }`,
	}
	return site{
		backup: m.Dir + "/backups", rebootServer: m.reboot, databaseURL: pg.URL("shop", password, "shop"), showLog: "cat ~/log",
		adapt: []string{
			"Address for clients [...]:\n", "", // the configuration has one
			"/etc/systemd/system/", "~/", "/etc/shop.env", "~/shop.env", "/srv/shop/server", root + "/program",
			"-h db -U postgres", pg.URL(pg.User, pg.Password, "postgres"),
		},
		open: func(name string) *terminal {
			home := filepath.Join(root, userOf(name))
			m.must(os.MkdirAll(home, 0o700))
			shell := exec.Command("sh", "-c", "exec "+interactiveBash)
			shell.Dir, shell.Env = home, append(m.Environment(), "HOME="+home)
			x := openTerminal(t, shell)
			x.run(functions[name] + "\n:")
			return x
		},
	}
}

// userOf returns the person or machine whose files a terminal has.
func userOf(terminal string) string {
	if terminal == "cluster" || terminal == "trial" {
		return "ada"
	}
	return terminal
}

func debianSite(t *testing.T, password string) site {
	o := newOffice(t)
	n1, web1, db := o.addServer("n1"), o.add("web1"), o.add("db")
	n1.Run("dpkg --purge conclave")
	n1.Upload(harness.Package(t), "/srv/conclave_0_all.deb")
	n1.Run("mv /srv/conclave_0_all.deb ~ada")
	web1.Write("/srv/shop/server", shopServer)
	web1.Run("chmod 755 /srv/shop/server")
	db.Run(fmt.Sprintf(`pg_createcluster 15 main -o listen_addresses='*'
		printf '%%s\n' 'host all postgres %s/32 trust' 'host all all all scram-sha-256' >>/etc/postgresql/15/main/pg_hba.conf
		pg_ctlcluster 15 main start
		su postgres -c "psql -c \"CREATE ROLE shop LOGIN PASSWORD '%s'\" -c 'CREATE DATABASE shop OWNER shop'"`, o.laptop.Address, password))
	return site{
		rebootServer: n1.Reboot, databaseURL: "postgres://shop:" + password + "@db/shop", showLog: "sudo journalctl --no-pager -o cat -u shop",
		open: func(name string) *terminal {
			host, user := o.laptop, userOf(name)
			if server := map[string]*hosts.Host{"server": n1, "web1": web1}[name]; server != nil {
				host, user = server, "ada"
			}
			// The test's context ends before the terminal is closed.
			return openTerminal(t, host.Command(context.WithoutCancel(t.Context()), "exec su --pty - "+user+" -c 'PAGER=cat exec "+interactiveBash+"'"))
		},
	}
}
