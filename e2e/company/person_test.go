//go:build accept && linux

package company

import (
	"archive/zip"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const production = " --app web/shop --env prod"

func do(u *company.User, line string) string { return u.Run(strings.Fields(line)...) }

func TestEveryReportKnowsAPerson(t *testing.T) {
	t.Parallel()
	c := company.Start(t)
	do(c.Alice, "team create web --admin lead --admin bob --short-lived --yes")
	do(c.Lead, "app create web/shop")
	do(c.Lead, "env set --yes STRIPE_KEY="+rand.Text()+production)
	for _, test := range []func(*testing.T, *company.Company){endLogins, removeAnOperator, quarantineByName, listChanges} {
		test(t, c)
	}
}

func endLogins(t *testing.T, c *company.Company) {
	pg := dbtest.PostgreSQL(t)
	do(c.Alice, "mount enable database --type database")
	c.Alice.Input(pg.Password).Run("write", "database/config/shop", "plugin_name=postgresql", "allowed_roles=*", "owner=web", "environment=dev", "username="+pg.User, "password=-",
		"connection_url=postgresql://{{username}}:{{password}}@"+pg.Address()+"/postgres?sslmode=disable")
	c.Alice.Run("write", "database/roles/web.dev.shop", "db_name=shop", "default_ttl=1h", `creation_statements=CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'`)
	do(c.Lead, "team add web developer --role developer --env dev")
	lost, spare := c.Developer, c.NewUser("spare")
	var account struct {
		Data struct{ Username, Password string }
	}
	if out := do(lost, "read database/creds/web.dev.shop -o json"); json.Unmarshal([]byte(out), &account) != nil || account.Data.Username == "" && json.Unmarshal([]byte(out), &account.Data) != nil {
		t.Fatal("no account")
	}
	if _, err := pg.Query(account.Data.Username, account.Data.Password, "SELECT 1"); err != nil {
		t.Fatal(err)
	}
	laptop := lost.With("HOME=" + spare.Home)
	laptop.LogIn()
	contains(t, do(laptop, "whoami"), "developer", "this one")
	contains(t, do(laptop, "logout --others"), "Revoked 1 login and its leases")
	if _, err := lost.Try("team", "list"); err == nil {
		t.Error("the lost laptop's token works")
	}
	testwait.Eventually(t, func() error {
		if _, err := pg.Query(account.Data.Username, account.Data.Password, "SELECT 1"); err == nil {
			return errors.New("the lost laptop's database account works")
		}
		return nil
	})

	const next = "copper kite over the harbor"
	do(laptop.Input(laptop.Password+"\n"+laptop.Passcode()+"\n"+next+"\n"), "auth set-password")
	contains(t, do(laptop, "logout --revoke"), "Revoked its token")
	do(laptop.Input(next), "login --method userpass username=developer password=- passcode="+laptop.Passcode())
	if logins := strings.Count(do(c.Alice, "whoami --person developer -o json"), "auth/userpass/login"); logins != 1 {
		t.Errorf("%d logins remain", logins)
	}
	c.Lead.Denied("whoami", "--person", "developer")
	c.CI.Denied("logout", "--others")
}

func removeAnOperator(t *testing.T, c *company.Company) {
	const scripts = "secret/web/rotator/prod.scripts"
	do(c.Lead, "kv put "+scripts+" ISSUER_PASSWORD="+rand.Text()+" --class variables --owner web --env prod")
	do(c.Bob, "kv get "+scripts)
	contains(t, do(c.Lead, "team remove web bob"), "full access through an operator certificate", "prod.scripts")
	do(c.Bob, "env get STRIPE_KEY"+production)
	if report := do(c.Lead, "team remove web developer"); strings.Contains(report, "certificate") {
		t.Errorf("a member without a certificate has one in the report:\n%s", report)
	}
}

func quarantineByName(t *testing.T, c *company.Company) {
	do(c.Alice, "write identity/oidc/config issuer=https://127.0.0.1")
	for _, role := range []string{"web.prod.aws", "web.dev.aws"} {
		do(c.Alice, "write identity/oidc/role/"+role+" key=default")
		do(c.Lead, "write identity/oidc/issue/"+role)
	}
	contains(t, do(c.Alice, "access what auth/userpass/users/lead"), "identity/oidc/issue/web.prod.aws")
	do(c.Lead, "env annotate STRIPE_KEY --setting"+production)
	do(c.Lead, "env set --yes SESSION_KEY="+rand.Text()+production)
	do(c.Lead, "env schedule SESSION_KEY --every 30d --with random --yes"+production)
	do(c.Lead, "env schedule SESSION_KEY --stop --yes"+production)
	do(c.Lead, "team add web developer --role viewer --env dev")

	do(c.Alice, "breakglass order entity=lead environment=prod --do quarantine --incident INC-1 --reason test --yes")
	do(c.Bob, "approval approve --kind breakglass INC-1 --yes")
	_, _ = c.Alice.Try("breakglass", "status", "INC-1", "--wait") // the tokens from above remain
	_, err := c.Lead.Try("write", "identity/oidc/issue/web.prod.aws")
	contains(t, fmt.Sprint(err), "break-glass")
	do(c.Lead, "write identity/oidc/issue/web.dev.aws")
}

func listChanges(t *testing.T, c *company.Company) {
	const invited, stopped, declared = "invited userpass:cy as an operator", "stopped the rotation schedule", "declared STRIPE_KEY a setting"
	do(c.Alice, "auth invite cy --operator")
	do(c.Alice, "app identity add web/shop --env dev --identity cert --id etl --policy payments")
	do(c.Alice, "app create web/shop --env dev --turns=false --yes")
	do(c.Alice, "write identity/entity/name/alice disabled=false")
	do(c.Alice, "write auth/userpass/users/lead totp_required=false")
	do(c.Alice, "mount enable transit --type transit")
	do(c.Alice, "write transit/keys/orders exportable=true owner=web environment=prod")
	do(c.Alice, "write transit/keys/orders/config exportable=false")
	password := rand.Text()
	do(c.Alice.Input(password), "write auth/userpass/users/lead password=-")
	contains(t, do(c.Alice, "audit search sys/enrollment/invitations"), invited)
	contains(t, do(c.Alice, "team activity web"), stopped, declared, "wrote version 1", "removed team.web.prod.admin")
	if activity := c.Alice.Run("team", "activity", "web"); strings.Contains(activity, invited) {
		t.Errorf("the team's activity has another change:\n%s", activity)
	}
	c.Developer.Password = "copper kite over the harbor"
	c.Developer.LogIn()
	if activity := do(c.Developer, "team activity web"); strings.Contains(activity, "prod") || !strings.Contains(activity, "team.web.dev.viewer") {
		t.Errorf("a viewer of dev sees:\n%s", activity)
	}

	file := filepath.Join(t.TempDir(), "pack.zip")
	do(c.Alice, "evidence create --framework soc2 --since 1d --signer entity:bob --out "+file)
	pack, err := zip.OpenReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer pack.Close()
	read := func(name string) string {
		text, _ := fs.ReadFile(pack, name)
		return string(text)
	}
	contains(t, read("items/changes/access.csv"), invited, "auth/userpass/users/lead", "database/roles/web.dev.shop",
		"policies=payments", "turns=false", "disabled=false", "totp_required=false", "password=hidden")
	if strings.Contains(read("items/changes/access.csv"), password) {
		t.Error("the pack has a password")
	}
	contains(t, read("items/changes/controls.csv"), stopped, declared, "cannot be turned off")
	contains(t, read("key-management-policy.html"), "snapshot export")
}
