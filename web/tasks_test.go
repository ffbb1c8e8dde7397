//go:build linux

package web_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	cdpbrowser "github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

const certificate = "-----BEGIN CERTIFICATE-----\nbWFkZS11cA==\n  <é> $HOME\n-----END CERTIFICATE-----\n"

// consoleOf opens "conclave ui" as a user of the company, and returns its base URL.
func (b *browser) consoleOf(u *company.User) string {
	ui := u.Start("ui", "--no-browser")
	ui.Await(".localhost:")
	b.open(regexp.MustCompile(`http://\S+`).FindString(ui.Output())).sees("Your services")
	return await[string](b, `return document.baseURI`)
}

// The tasks that a browser cannot do are running a program, overriding a value for it, and
// delivering files. Nobody has more than a team role in web.
func TestEverydayTasks(t *testing.T) {
	t.Parallel()
	needChromium(t)
	c := company.Start(t)
	c.Alice.Run("team", "create", "web", "--admin", "lead")
	b := (&world{T: t, Cluster: new(devcluster.Cluster), operator: c.Cluster.Client()}).browser()
	const grid, dev, prod = "services/show?service=web/orders", "web/orders/dev/config", "web/orders/prod/config"
	key, shared, downloads := rand.Text(), rand.Text(), t.TempDir()
	_, err := chromedp.Call(b.ctx, cdpbrowser.SetDownloadBehavior, cdpbrowser.SetDownloadBehaviorParams{Behavior: "allow", DownloadPath: downloads})
	b.check(err)
	lead := b.consoleOf(c.Lead)

	t.Log("1. Create a service in three environments")
	b.click("New service").press("orders\r").sees("Created web/orders with dev, staging, prod")

	t.Log("2. Add a teammate to dev only")
	b.click("Members").fill("Login name", "developer").click("dev").click("Set role").sees("is now developer in dev.")
	developer := b.consoleOf(c.Developer)

	t.Log("3. Import a .env file")
	b.click("web/orders").click("Import .env").fill("Variables", "PORT=3000\nOLD=1\nSTRIPE_KEY="+key).saveTo("dev").sees("added OLD, PORT, STRIPE_KEY")

	t.Log("4. List names without values")
	b.expect(strings.Contains(b.sees("3 variables").source(), key), false)

	t.Log("5. Read one value")
	b.expect(strings.Contains(b.click("Reveal STRIPE_KEY in dev").sees(key).source(), ">3000<"), true) // a setting

	t.Log("6. Delete one variable")
	b.click("Edit OLD in dev").click("Delete OLD").saveTo("dev").sees("removed OLD")

	t.Log("7. Change one variable")
	b.fill("Value of PORT", "4000").saveTo("dev").sees("changed PORT")
	b.expect(b.secret(dev), fields{"PORT": "4000", "STRIPE_KEY": key})

	t.Log("8. See changes, and roll back")
	b.click("History").sees("4000").click("Roll back to version 2").saveTo("dev").sees("changed PORT")

	t.Log("9. Store a PEM")
	b.click("Add variable").press("CA").fill(newValue, certificate).saveTo("dev").sees("added CA")
	b.expect(b.secret(dev), fields{"PORT": "3000", "STRIPE_KEY": key, "CA": certificate})

	t.Log("10. Share a value among services")
	b.open(developer+"secrets/new?class=variables").fill("Path", "secret/web/shared/dev/sentry").fill("Name of the new field", "key").
		fill("Value of the new field", shared).click("Create secret").sees("Saved version 1")
	c.Lead.Run("app", "create", "web/cart")
	for _, service := range []string{"web/cart", "web/orders"} {
		b.open(developer+"services/variable?env=dev&key=DSN&service="+service).fill("Value of DSN", "https://${secret/web/shared/dev/sentry#key|url}@sentry").
			press("\tR").click("Review changes").click("Let " + service + " (dev) read secret/data/web/shared/dev/sentry").click("Save to dev").
			sees("added DSN").click("All environments").click("Reveal DSN in dev").sees(shared)
	}

	t.Log("11. Export a .env file")
	b.click("Download").click("Download orders.dev.env")
	testwait.Eventually(t, func() error {
		text, err := os.ReadFile(filepath.Join(downloads, "orders.dev.env"))
		variables, _, invalid := dotenv.Parse(string(text), false)
		got := fields{}
		for _, v := range variables {
			got[v.Name] = v.Value
		}
		if !maps.Equal(got, fields{"PORT": "3000", "STRIPE_KEY": key, "CA": certificate, "DSN": "https://" + shared + "@sentry"}) {
			return errors.Join(err, invalid, fmt.Errorf("the file has %q", text))
		}
		return nil
	})

	t.Log("12. Search for a variable")
	b.click("Services").fill("Search", "stripe").click("STRIPE_KEY")

	t.Log("13. Find missing variables")
	b.click("web/orders").sees("4 variables, 0 gaps")

	t.Log("14. Promote one variable")
	b.open(lead + grid).click("Promote PORT to prod").saveTo("prod").sees("3 gaps").click("Compare values").sees("Same as dev")
	b.expect(b.secret(prod), fields{"PORT": "3000"})
	c.Developer.Denied("kv", "get", "secret/"+prod)

	t.Log("15. Log in from CI")
	b.click("Identities").click("prod").click("Add identity").fill("Repository", "acme/orders").click("Add identity").click("Show snippet").sees("id-token")
	jwt := c.CI.WriteFile("orders-token", c.GitHub.Sign(fields{
		"aud": "conclave", "sub": "repo:acme/orders:environment:prod", "repository": "acme/orders", "ref": "refs/heads/main", "environment": "prod",
	}))
	b.expect(strings.TrimSpace(c.CI.With("CONCLAVE_JWT_FILE="+jwt, "CONCLAVE_ROLE=app.web.orders.prod.github").Run("kv", "get", "secret/"+prod, "--field", "PORT")), "3000")

	t.Log("16. Remove a teammate")
	b.open(lead + "services/team?team=web").click("Remove developer").click("Remove member").sees("Removed 1 role").sees("STRIPE_KEY")
	c.Developer.Denied("kv", "get", "secret/"+dev)

	t.Log("17. See who reads prod") // the removal has collected the latest reads from all nodes
	b.open(lead + grid).click("Readers").click("prod").sees("Last read").sees("app.web.orders.prod.github").sees("team.web.prod.admin")
}
