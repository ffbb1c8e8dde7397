//go:build accept && linux

package changes

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// inQA adds the service and the environment to a command.
func inQA(command string, more ...string) []string {
	return append(strings.Fields(command+" -a web/orders -e qa"), more...)
}

// printingJob writes a credential one byte at a time.
const printingJob = `#!/bin/sh
printf %s "$API_KEY" | dd bs=1 2>/dev/null
echo "$DATABASE_URL" | tr : '\n' >&2
echo "$RECOVERY_CODES" | tail -n 1
echo "$SMTP_USER"
cat "$LICENSE_FILE" || exit
echo "token=$(cat "$TOKEN_FILE") $(head -c 3 "$TOKEN_FILE")"
echo "level=$LOG_LEVEL database=${DATABASE_URL##*/}"
exec tail -f /dev/null
`

func TestPreviewsOfPullRequests(t *testing.T) {
	t.Parallel()
	c := startTeam(t)
	c.Lead.Run("team", "env", "add", "web", "qa")
	c.Lead.Run("kv", "put", "secret/web/shared/qa/db", "password=canary/database", "--class", "variables")
	c.Lead.Run(inQA("env set DB_NAME=main LOG_LEVEL=warning API_KEY=canary-first PIN=1234 SMTP_USER=canary-user", "RECOVERY_CODES=canary one\ncanary two")...)
	c.Lead.Run(inQA("env set --yes --ref DATABASE_URL=postgres://app:${secret/web/shared/qa/db#password|url}@db/${DB_NAME}")...)
	c.Lead.Run(inQA("env annotate SMTP_USER --credential")...)
	ci := c.CI.With("CONCLAVE_ROLE=app.web.orders.qa.github-pull-requests")
	logIn := func() {
		ci.WriteFile("id-token", c.GitHub.Sign(map[string]any{
			"aud": "conclave", "sub": "repo:acme/orders:environment:qa", "repository": "acme/orders", "ref": "refs/pull/42/merge", "environment": "qa", "event_name": "pull_request",
		}))
	}
	logIn()
	const addIdentity = "app identity add web/orders --env qa --identity github --subject acme/orders --pull-requests"
	c.Lead.Run(strings.Fields(addIdentity + " --id other")...)
	workflow := c.Lead.Run(strings.Fields(addIdentity + " --previews")...)
	ci.With("CONCLAVE_ROLE=app.web.orders.qa.other").Denied(inQA("env set --preview pr-42 DB_NAME=other")...)
	ci.Denied(inQA("env set DB_NAME=parent")...)
	ci.Denied("kv", "put", "secret/web/orders/qa/previews/lasting", "A=1", "--class", "variables")
	ci.Denied("env", "set", "-a", "web/orders", "-e", "prod", "--preview", "pr-42", "A=1")
	if _, err := c.Developer.Try(inQA("env set --preview pr-42 DB_NAME=other")...); !strings.Contains(fmt.Sprint(err), "requires the developer role") {
		t.Errorf("a member without a role in qa: %v", err)
	}

	_, steps, _ := strings.Cut(workflow, "number=")
	steps, _, _ = strings.Cut(steps, "./deploy.sh")
	service := regexp.MustCompile(`cv-service\.[\w-]+`).FindString(workflow)
	c.NewUser("job").With("GITHUB_REF_NAME=42/merge", "CONCLAVE_SERVICE="+service, "CONCLAVE_JWT_FILE="+ci.Home+"/id-token").Shell("number=" + steps + `sh -c 'test $DB_NAME = pr42'`)

	c.Lead.Run(inQA("env set --yes --file LICENSE_FILE=canary-license")...)
	c.Alice.Run("team", "create", "web", "--short-lived", "--yes")
	c.Alice.Run("write", "identity/oidc/config", "issuer=https://conclave.example")
	c.Alice.Run("write", "identity/oidc/role/web.qa.storage", "key=default", "ttl=1h")
	c.Lead.Run(inQA("env set TOKEN_FILE --yes --from identity/oidc/issue/web.qa.storage")...)
	job := ci.Start(inQA("run --preview pr-42 --mask --allow-disk --group web --jitter 0s", "--", ci.WriteFile("job.sh", printingJob))...)
	job.Await("token=*** eyJ\nlevel=warning database=pr42")
	c.Lead.Run(inQA("env set DB_NAME=renamed LOG_LEVEL=verbose API_KEY=canary-second")...)
	job.Await("level=verbose database=pr42")
	ci.Input("DB_NAME=imported\nLICENSE_FILE=canary-trial\nTOKEN_FILE=own-canary").Run(inQA("env import - --preview pr-42")...)
	job.Await("token=*** own\nlevel=verbose database=imported")
	c.Lead.AtTerminal().Run(inQA("env set --preview pr-42 DB_NAME=imported")...)
	if parent := c.Lead.Run(inQA("env get DB_NAME")...); !strings.Contains(parent, "renamed") {
		t.Errorf("the parent has %s", parent)
	}
	for command, want := range map[string]string{"get DATABASE_URL": "@db/imported", "export --allow-incomplete": "@db/imported", "list": "from the preview"} {
		if out := c.Lead.Run(inQA("env " + command + " --preview pr-42")...); !strings.Contains(out, want) {
			t.Errorf("env %s prints %s", command, out)
		}
	}
	ci.Run(inQA("env previews --remove pr-42")...)
	job.Await("keeps its current values")
	if job.Stop(); strings.Contains(job.Output(), "canary") || strings.Count(job.Output(), "level=") != 3 || strings.Count(job.Output(), "bytes: PIN\n") != 1 {
		t.Errorf("the job's log:\n%s", job.Output())
	}

	for batch := range testsize.Rounds(2, 1) {
		logIn()
		for n := range testsize.Rounds(300, 3) {
			ci.Run(inQA(fmt.Sprintf("env set --preview pr-%d-%d --for %ds DB_NAME=db", batch, n, testsize.Rounds(20, 1)))...)
		}
		testwait.Within(t, 2*time.Minute, func() error {
			if left := c.Lead.Run("kv", "list", "secret/web/orders/qa"); strings.Contains(left, "previews") {
				return fmt.Errorf("previews remain: %s", left)
			}
			return nil
		})
	}
	for name, want := range map[string]string{"pr-0-0": "has expired", "pr-42": "does not exist", "": "exactly one name", "fix/a": "only letters"} {
		if out, err := ci.Try(inQA("run --preview="+name, "--", "echo", "started")...); out != "" || !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("the preview %q: %s%v", name, out, err)
		}
	}
}

// A teammate's edit killed a one-off command and ran it again.
func TestAnEditRestartsServersButNoMigration(t *testing.T) {
	t.Parallel()
	c := startTeam(t)
	c.Lead.Run("env", "set", "LOG_LEVEL=debug")
	machine := c.NewUser("container")
	c.Lead.Run("app", "identity", "add", "web/orders", "--env", "dev", "--identity", "cert", "--out", filepath.Join(machine.Home, "token"))
	machine.Run("enroll", "--token-file", "token")
	start := func(u *company.User, table string, flags ...string) *company.Process {
		args := append([]string{"run", "-a", "web/orders", "--jitter", "0s"}, flags...)
		p := u.Start(append(args, "--", "sh", "-c", `echo row >>$0; echo "level=$LOG_LEVEL"; exec tail -f /dev/null`, table)...)
		p.Await("level=debug")
		return p
	}
	table := filepath.Join(t.TempDir(), "table")
	migrations := []*company.Process{start(c.Developer.AtTerminal(), table), start(c.Developer, table), start(machine.AtTerminal(), table), start(machine, table)}
	servers := []*company.Process{
		start(c.Developer, os.DevNull, "--group", "web"), start(machine.AtTerminal(), os.DevNull, "--group", "web"),
		start(c.Developer.AtTerminal(), os.DevNull, "--on-change", "restart"),
	}
	c.Lead.Run("env", "set", "LOG_LEVEL=info")
	for _, server := range servers {
		server.Await("level=info")
	}
	for _, migration := range migrations {
		migration.Await("LOG_LEVEL in web/orders (dev) changed", "level=info")
		migration.Stop()
	}
	if rows, err := os.ReadFile(table); string(rows) != strings.Repeat("row\n", len(migrations)) {
		t.Errorf("the migrations inserted %q: %v", rows, err)
	}
}
