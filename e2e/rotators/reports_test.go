//go:build accept && linux

package rotators

import (
	"archive/zip"
	"crypto/rand"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/e2e/harness/issuers"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testfile"
	"github.com/conclave-secrets/conclave/rotator"
	"github.com/conclave-secrets/conclave/rotator/script"
)

// packItems returns the files of a new evidence pack, by their paths below items/.
func packItems(t *testing.T, c *company.Company) map[string]string {
	path := filepath.Join(t.TempDir(), "pack.zip")
	c.Alice.Run("evidence", "create", "--framework", "soc2", "--since", "1d", "--signer", "entity:bob", "--out", path)
	archive, err := zip.OpenReader(path)
	if err != nil {
		t.Fatal(err)
	}
	defer archive.Close()
	items := map[string]string{}
	for _, f := range archive.File {
		if _, name, found := strings.Cut(f.Name, "items/"); found {
			text, _ := fs.ReadFile(archive, f.Name)
			items[name] = string(text)
		}
	}
	return items
}

func TestAnUnrevokedKeyStaysInReports(t *testing.T) {
	t.Parallel()
	s := startShop(t, 1)
	keys, scripts := t.TempDir(), t.TempDir()
	for name, text := range map[string]string{filepath.Join(keys, s.first): "", filepath.Join(scripts, "files"): fileIssuer} {
		if err := testfile.Write(name, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	s.Lead.Input(s.first).Run(shopArgs("env set API_KEY")...)
	s.Developer.Run(shopArgs("env get API_KEY")...)
	s.env("schedule API_KEY --yes --with files keys=" + keys)
	s.unfinished("rotate API_KEY --yes --here --scripts " + scripts)
	leaver := func() string { return s.Lead.Run("team", "remove", "web", "developer", "--dry-run") }
	wantText(t, leaver(), "API_KEY")
	s.Lead.Begin(shopArgs("env rotate API_KEY --cancel")...)
	s.env("schedule API_KEY --stop")
	if _, err := os.Stat(filepath.Join(keys, s.first)); err != nil {
		t.Fatalf("the issuer was to keep the old key: %v", err)
	}
	wantText(t, leaver(), "API_KEY")
	items := packItems(t, s.Company)
	wantText(t, items["rotation.csv"], "not met", "API_KEY,Nothing proves")
	wantText(t, items["inventory.csv"], "!API_KEY")

	s.env("rotate API_KEY --revoked --yes")
	wantText(t, leaver(), "!API_KEY")
	wantText(t, packItems(t, s.Company)["rotation/proofs.csv"], "stated on")
}

func TestOnlyTheWorkerGetsTheIdlePassword(t *testing.T) {
	t.Parallel()
	s := startShop(t, 1)
	s.use("postgresql", "postgres", s.startPostgreSQL())
	s.Alice.Run("write", "sys/apps/web/shop/prod/identities/ci", "identity=github", "subject=acme/billing")
	job, foreign := s.CI.With("CONCLAVE_ROLE=app.web.shop.prod.ci"), enrollWorker(s.Company, s.Lead, "payments")
	const secret, steps = "secret/web/shop/prod/DATABASE_URL", "sys/apps/web/shop/prod/steps/"
	s.Lead.Run("write", shopSchedule+"/schedule", "identity=default")
	host, _ := os.Hostname()
	type step struct {
		Claim string
		Idle  []string
	}
	claim := func() step {
		return decoded[step](t, s.server.Run("write", steps+"claim", "secret="+secret, "host="+host, "-o", "json"))
	}
	for _, u := range []*company.User{s.Developer, job, foreign} {
		u.Denied("write", steps+"claim", "secret="+secret, "host="+host)
		u.Denied("write", "sys/apps/payments/rotator/prod/steps/claim", "secret="+secret, "host="+host)
		u.Denied("write", shopSchedule, "here=true")
		u.Denied("write", shopSchedule+"/schedule", "every=1d")
		u.Input("{}").Denied("write", shopSchedule+"/setup", "-")
	}
	check := claim()
	if len(check.Idle) != 1 {
		t.Fatalf("the worker got %d idle passwords", len(check.Idle))
	}
	visible := s.env("schedule DATABASE_URL --sql") + s.env("inspect DATABASE_URL -o json") + s.Lead.Run("kv", "get", secret, "-o", "json") + s.Lead.Run("read", shopSchedule, "-o", "json")
	if strings.Contains(visible, check.Idle[0]) {
		t.Error("an admin can read the idle password")
	}
	s.server.Run("write", steps+"report", "secret="+secret, "claim="+check.Claim)

	// The username cannot send the idle password to another account.
	s.Developer.Run("kv", "patch", secret, "id=admin")
	s.Lead.Run("write", shopSchedule, "dry_run=false")
	s.await("a refusal", func(x shopStatus) bool {
		if got := claim(); got.Claim != "" {
			t.Fatal("the worker got a step for another account")
		}
		return strings.Contains(x.State.Failure, "must be shop or shop_b")
	})
}

func TestANewAccountWaitsForTheReplica(t *testing.T) {
	t.Parallel()
	c, pg := harness.Start(t, harness.Options{Nodes: 1}), dbtest.PostgreSQL(t)
	replica := pg.Standby(2 * time.Second)
	c.Run("", "team", "create", "web", "--short-lived")
	c.Run("", "app", "create", "web/shop", "--env", "prod", "--identity", "cert")
	c.Run("", "mount", "enable", "database", "--type", "database")
	c.Run(pg.Password, "write", "database/config/shop", "plugin_name=postgresql-database-plugin", "allowed_roles=*", "owner=web", "environment=prod",
		"connection_url=postgresql://{{username}}:{{password}}@"+pg.Address()+"/postgres?sslmode=disable", "username="+pg.User, "password=-")
	c.Run("", "write", "database/roles/web.prod.shop", "db_name=shop", `creation_statements=CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'`)
	c.Run("", shopArgs("env set --yes --from database/creds/web.prod.shop REPLICA_URL=postgres://"+replica.Address()+"/postgres")...)
	c.Run("", shopArgs("run", "--", "sh", "-c", `psql -X "$REPLICA_URL" -c 'SELECT 1'`)...)
}

func TestTheRabbitMQRecipeKnowsBothRejections(t *testing.T) {
	t.Parallel()
	for _, reason := range []string{"Login failed", "Not_Authorized"} {
		standIn := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, fmt.Sprintf(`{"reason": %q}`, reason), http.StatusUnauthorized)
		}))
		t.Cleanup(standIn.Close)
		recipe, err := script.Open(filepath.Join(issuers.Recipes(), "rabbitmq-password"), io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		r := rotator.Request{Arguments: map[string]string{"user": "app"}, Environment: map[string]string{"RABBITMQ_URL": standIn.URL}}
		if accepted, err := recipe.Check(t.Context(), r, rotator.Credential{Value: rand.Text()}); accepted || err != nil {
			t.Errorf("%s: %t, %v", reason, accepted, err)
		}
	}
}
