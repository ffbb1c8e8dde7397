//go:build accept && linux

package company

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// TestTwentyEverydayTasks has the lead and the developer use nothing but their team roles. A task
// takes one command, or two where something is set up once. Each check is another command.
func TestTwentyEverydayTasks(t *testing.T) {
	t.Parallel()
	c := company.Start(t)
	c.Alice.Run("team", "create", "web", "--admin", "lead")
	lead, developer := c.Lead, c.Developer
	do := func(u *company.User, line string, want ...string) {
		t.Helper()
		out := u.Run(strings.Fields(line)...)
		for _, part := range want {
			if text, absent := strings.CutPrefix(part, "!"); strings.Contains(out, text) == absent {
				t.Errorf("%s: conclave %s: want %q in:\n%s", u.Name, line, part, out)
			}
		}
	}
	awaitFile := func(file, want string) {
		t.Helper()
		testwait.Eventually(t, func() error {
			if got, err := os.ReadFile(file); !strings.Contains(string(got), want) {
				return fmt.Errorf("%s has %q, want %q (%v)", file, got, want, err)
			}
			return nil
		})
	}

	// Create a service, add a dev-only teammate, and import a .env file.
	do(lead, "env init web/orders", "dev, staging and prod")
	do(lead, "team add web developer --role developer --env dev")
	do(developer, "env init web/orders")
	do(developer, "env import "+developer.WriteFile(".env", "PORT=3000\nDEBUG=1\nSTRIPE_KEY=first-key\n"), "added DEBUG, PORT, STRIPE_KEY")

	// Change, delete, list, read, run and export.
	do(developer, "env set PORT=8080", "changed PORT")
	do(developer, "env unset DEBUG", "removed DEBUG")
	do(developer, "env list", "STRIPE_KEY", "!first-key", "!DEBUG")
	do(developer, "env get STRIPE_KEY", "first-key")
	do(developer, "run -- printenv PORT", "8080")
	do(developer, "env export out.env")
	awaitFile(filepath.Join(developer.Home, "out.env"), "first-key")

	// Promote, find what is missing, and search.
	do(lead, "env promote PORT --to prod --yes", "added PORT")
	do(developer, "env diff dev prod", "STRIPE_KEY", "missing in prod")
	do(developer, "env find STRIPE_KEY", "web/orders")
	developer.Denied("env", "get", "PORT", "--env", "prod")

	// Share a value, and override one.
	do(developer.Input("shared-dsn"), "kv put secret/web/shared/dev/sentry value=- --class variables")
	do(developer, "env set --yes --ref DSN=${secret/web/shared/dev/sentry#value}")
	do(developer, "env set --local PORT=4000")
	do(developer, "run -- printenv PORT DSN", "4000", "shared-dsn")
	do(lead, "run -- printenv PORT", "8080")

	// See the changes and roll back, and store a PEM.
	do(developer, "env history", "removed DEBUG")
	do(developer, "env rollback 1 --yes", "added DEBUG")
	key := testca.New(t, "web").KeyPEM()
	do(developer, "env set TLS_KEY=@"+developer.WriteFile("key.pem", key))
	do(developer, "run -- printenv TLS_KEY", key)

	// Log in from CI.
	do(lead, "app identity add web/orders --env prod --identity github --subject acme/orders --tag v* --yes")
	c.CI.WriteFile("id-token", c.GitHub.Sign(map[string]any{
		"aud": "conclave", "sub": "repo:acme/orders:environment:prod", "repository": "acme/orders", "ref": "refs/tags/v1", "environment": "prod",
	}))
	do(c.CI.With("CONCLAVE_ROLE=app.web.orders.prod.github-tags"), "run --app web/orders --env prod -- printenv PORT", "8080")

	// Deliver a file and reload. The server enrolls and starts its agent once.
	server := c.NewUser("web1")
	token, files, loaded := filepath.Join(server.Home, "token"), filepath.Join(server.Home, "files"), filepath.Join(server.Home, "loaded")
	do(lead, "app identity add web/orders --env prod --identity cert --yes --out "+token)
	do(server, "enroll --token-file "+token)
	server.Start("agent", "--config", server.WriteFile("agent.hcl", fmt.Sprintf(`directory = %q
allow_disk = true
file "port" {
  path   = "secret/web/orders/prod/config"
  field  = "PORT"
  on_change { command = ["cp", %q, %q] }
}
`, files, files+"/port", loaded)))
	awaitFile(loaded, "8080")
	do(lead, "env set --env prod PORT=9090")
	awaitFile(loaded, "9090")

	// See who reads prod, and remove a teammate.
	do(lead, "kv readers secret/web/orders/prod/config", "app.web.orders.prod", "!developer")
	do(lead, "team remove web developer", "STRIPE_KEY")
	if out, err := developer.Try("env", "get", "STRIPE_KEY"); err == nil {
		t.Errorf("the removed developer reads %q", out)
	}
}
