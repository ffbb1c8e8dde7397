//go:build accept && linux

package services

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
)

// printed returns both outputs of a command.
func printed(u *company.User, line string) string {
	p := u.Start(strings.Fields(line)...)
	p.Wait()
	return p.Output()
}

func TestAdviceAboutProductionChangesNothingElse(t *testing.T) {
	t.Parallel()
	c := startTeam(t, "orders")
	do(c.Lead, "env init web/common --shared")
	do(c.Lead, "env init web/refunds")
	do(c.Lead, "env set --yes MAIL_KEY=shared"+common)
	do(c.Lead, "env include web/common --yes"+orders)
	do(c.Lead, "env set --yes MAIL_KEY=refunds --env dev --env prod")
	do(c.Lead, "env set --yes MAIL_KEY=dev --service web/orders")

	// The checkout is that of web/refunds, and the default context has no login.
	work := filepath.Join(c.Lead.Home, "work.json")
	saved, err := filepath.Glob(filepath.Join(c.Lead.Home, ".config/conclave/default.json"))
	if err != nil || len(saved) != 1 || os.Rename(saved[0], work) != nil {
		t.Fatalf("cannot move the context among %q: %v", saved, err)
	}
	follow := func(line, pattern string) {
		t.Helper()
		text := printed(c.Lead, line+" --context "+work)
		command := regexp.MustCompile("['`]conclave (" + pattern + "[^'`]*)").FindStringSubmatch(text)
		if command == nil {
			t.Fatalf("%s suggests no %s:\n%s", line, pattern, text)
		}
		do(c.Lead, command[1])
	}
	lead := c.Lead.With("CONCLAVE_CONTEXT=" + work)
	expectValues := func(want string) {
		t.Helper()
		var got string
		for _, flags := range []string{orders, " --service web/orders", refunds, " --service web/refunds", common} {
			got += do(lead, "env get MAIL_KEY"+flags) + " "
		}
		expect(t, got, "^"+want+" dev refunds refunds ")
	}
	follow("env set --yes MAIL_KEY=own"+orders, "env unset")
	expectValues("shared")
	do(lead, "env set --yes MAIL_KEY=own"+orders)
	follow("env set --yes MAIL_KEY=second"+common, "env unset")
	expectValues("second")
	do(lead, "env set --local MAIL_KEY=mine"+orders)
	follow("env set --yes MAIL_KEY=own"+orders, "env unset --local")
	expectValues("own")
	expect(t, outputOf(lead, "env set --local MAIL_KEY=mine"+common), "overrides belong to a service", "--local NAME --service SERVICE --env prod", "exit status 2")
}

func TestOneSelectorAndPlurals(t *testing.T) {
	t.Parallel()
	c := startTeam(t)
	lead := c.Lead
	do(lead, "env init web/orders")
	expect(t, do(lead.Input("piped"), "env set DB_HOST --env dev --env prod -o json"), `(?s)"dev": \{.*"version": 1.*"prod": \{.*"version": 1`)
	do(lead, "env set DB_NAME=shop PORT=1 OLD_A=a OLD_B=b")
	expect(t, outputOf(lead, "env unset PORT --env dev,prod"), `nothing was changed, because of web/orders \(prod\)`)
	expect(t, outputOf(lead, "env unset OLD_*"), "add --yes", "OLD_A")
	expect(t, outputOf(lead, "env unset NONE_* --yes"), "no variable matches")
	expect(t, do(lead, "env unset OLD_* --yes"), "removed OLD_A, OLD_B")
	expect(t, do(lead, "env promote * --to staging --yes"), "added DB_HOST, DB_NAME, PORT")
	expect(t, do(lead, "env get DB_*"), `DB_HOST +piped\nDB_NAME +shop`, "!PORT")
	expect(t, do(lead, "env find d*name --env staging --env prod"), "DB_NAME +web/orders +staging", "!dev", "!HOST")
	expect(t, do(lead, "env list --env dev --env prod -o json"), `(?s)"dev": \[.*PORT.*"prod": \[.*DB_HOST`)
	expect(t, outputOf(lead, "env get PORT --env dev --env prod"), "exactly one name", "exit status 1")

	t.Log("Variables select what is read, and never what is written")
	do(lead, "env set --preview pr-1 DB_HOST=preview"+prod)
	inProd := lead.With("CONCLAVE_ENV=prod", "CONCLAVE_PREVIEW=pr-1")
	expect(t, do(inProd, "run --on-change ignore -- env"), "DB_HOST=preview", "!PORT=")
	expect(t, outputOf(inProd, "env set PORT=2"), "add --preview pr-1", "exit status 1")
	expect(t, outputOf(inProd, "env set PORT=2 --preview pr-1"), "add --env prod", "exit status 1")
	do(lead, "env set PORT=2")

	t.Log("A program gets only the selected variables, and needs only their targets")
	do(lead, "kv put secret/web/orders/dev/key --class api-key value=example")
	do(lead, "env set --yes --ref KEY=${secret/web/orders/dev/key#value} DB_URL=${DB_HOST}:${PORT}")
	do(lead, "env set --yes --file LICENSE=text")
	do(lead, "kv delete secret/web/orders/dev/config") // or the target could not be deleted
	do(lead, "kv delete secret/web/orders/dev/key")
	do(lead, "kv undelete secret/web/orders/dev/config")
	expect(t, do(lead, "run --only DB_*L,DB_NAME --on-change ignore -- env"), "DB_URL=piped:2", "DB_NAME=shop", "!DB_HOST", "!(?m)^(KEY|PORT|LICENSE)=")
	expect(t, outputOf(lead, "run --only TYPO -- env"), `no variable matches "TYPO"`)

	for _, environment := range []string{"dev", "prod"} {
		do(lead, fmt.Sprintf("env token create --name in-%s --env %[1]s", environment))
	}
	expect(t, do(lead, "env token list"), "dev +in-dev", "prod +in-prod")
	do(lead, "env token revoke in-dev --yes")
	expect(t, do(lead, "env token list"), "!in-dev")
	expect(t, outputOf(lead, "env check"), "KEY refers to", "exit status 2")
}
