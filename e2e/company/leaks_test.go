//go:build accept && linux

package company

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
)

// A value is stored as a literal, in the text of a reference, and in a target.
func TestLeakLastsUntilNoServiceReceivesIt(t *testing.T) {
	t.Parallel()
	const target = "secret/web/shared/prod/login"
	pg, c := dbtest.PostgreSQL(t), company.Start(t)
	pg.Exec("CREATE ROLE shop LOGIN")
	admin, services := c.Developer, []string{"web/literal", "web/text", "web/target"}
	c.Alice.Run("team", "create", "web", "--admin", admin.Name)
	for _, service := range services {
		admin.Run("app", "create", service)
	}
	in := func(service string, args ...string) []string { return append(args, "-a", service, "-e", "prod") }
	for _, round := range []struct{ name, format, incident string }{
		{"DATABASE_URL", "postgresql://shop:%[2]s@%[1]s/postgres?sslmode=disable", ""},
		{"DATABASE_URL", "postgresql://shop:%[2]s@%[1]s/postgres?sslmode=disable", "INC-1"},
		{"NOTIFY_URL", "https://%s/services/%s", ""},
	} {
		leaked, next := rand.Text(), rand.Text()
		store := func(command []string, secret string) {
			host := pg.Address()
			if slices.Contains(command, "--ref") {
				host, command = "${SERVER_HOST}", append(command, "--yes")
			} else if command[0] == "kv" {
				command[len(command)-1] += "=-" // instead of the prompt
			}
			admin.Input(fmt.Sprintf(round.format, host, secret)).Run(command...)
		}
		admin.Run(in("web/text", "env", "set", "SERVER_HOST="+pg.Address())...)
		store(append(in("web/literal", "env", "set"), round.name), leaked)
		store(append(in("web/text", "env", "set"), round.name, "--ref"), leaked)
		store([]string{"kv", "put", target, "--class", "variables", "value"}, leaked)
		admin.Run(in("web/target", "env", "set", "--yes", "--ref", round.name+"=${"+target+"#value}")...)
		receives := func(service string) string {
			return admin.Run(append(in(service, "run"), "--", "printenv", round.name)...)
		}
		receives("web/target")
		mode := "--yes"
		if round.incident != "" {
			c.Alice.Run("breakglass", "order", "path=secret/web/target/prod", "--do", "rotate", "--incident", round.incident, "--reason", "a leak", "--yes")
			c.Bob.Run("approval", "approve", "--kind", "breakglass", round.incident, "--yes")
			if _, err := c.Alice.Try("breakglass", "status", round.incident, "--wait"); err == nil {
				t.Fatal("the order is settled before any replacement")
			}
			mode = "--dry-run"
		}
		report := admin.Run(in("web/target", "env", "leaked", round.name, mode)...)
		steps := regexp.MustCompile(`(?m)^  conclave (.*)`).FindAllStringSubmatch(report, -1)
		if !strings.Contains(report, admin.Name+" (last at") || len(steps) != len(services) || strings.Contains(report, leaked) {
			t.Fatalf("want the reader, and one step for each place:\n%s", report)
		}
		pg.Exec("ALTER ROLE shop PASSWORD '" + next + "'")
		for _, step := range steps {
			store(strings.Fields(step[1]), next)
			remains := false
			for _, service := range services {
				has, list := strings.Contains(receives(service), leaked), admin.Run(in(service, "env", "list")...)
				if remains = remains || has; has != strings.Contains(list, "leaked") {
					t.Errorf("after %q, %s receives the leaked value: %t\n%s", step[1], service, has, list)
				}
			}
			if marked := c.Alice.Run("inventory", "--compromised"); remains != strings.Contains(marked, "secret/web") {
				t.Errorf("after %q, the value remains: %t\n%s", step[1], remains, marked)
			}
			if round.incident != "" {
				c.Alice.Run("breakglass", "resume", round.incident)
				if out, err := c.Alice.Try("breakglass", "status", round.incident, "--wait"); remains != (err != nil) {
					t.Errorf("after %q, the value remains: %t\n%s%v", step[1], remains, out, err)
				}
			}
		}
		for _, service := range services {
			if round.name == "DATABASE_URL" {
				admin.Run(append(in(service, "run"), "--", "sh", "-c", `psql -Xw "${DATABASE_URL:?}" -c 'SELECT 1'`)...)
			} else if !strings.Contains(receives(service), next) {
				t.Errorf("%s lacks the new value", service)
			}
		}
	}
}
