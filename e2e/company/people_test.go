//go:build accept && linux

package company

import (
	"archive/zip"
	"crypto/rand"
	"fmt"
	"io/fs"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
)

func TestOffboardingALoginAndAnOperatorWithOneName(t *testing.T) {
	t.Parallel()
	c := company.StartByHand(t, harness.Build{})
	contains := func(text string, patterns ...string) {
		t.Helper()
		for _, p := range patterns {
			if pattern, absent := strings.CutPrefix(p, "!"); regexp.MustCompile(pattern).MatchString(text) == absent {
				t.Errorf("want %s in:\n%s", p, text)
			}
		}
	}
	login := c.NewUser("laptop")
	login.Name, login.Password = "bob", "amber ladder by the lake"
	c.Cluster.Run(login.Password, "write", "auth/userpass/users/bob", "password=-")
	login.LogIn()
	c.Alice.Run("team", "create", "web", "--admin", "lead")
	c.Lead.Run("team", "add", "web", "userpass:bob", "--role", "developer", "--env", "dev,staging,prod")
	c.Lead.Run("app", "create", "web/shop")
	c.Lead.Run("app", "identity", "add", "web/shop", "--env", "prod", "--identity", "cert", "--id", "edge", "--out", "edge.token")
	c.Lead.Run("env", "set", "--app", "web/shop", "--env", "prod", "STRIPE_KEY="+rand.Text())
	run := []string{"run", "--app", "web/shop", "--env", "prod", "--", "true"}
	login.Run(run...)
	c.Bob.Run(run...)

	// Removing an app was declared as a mere withdrawal, which a quarantine allows.
	c.Alice.Run("breakglass", "order", "entity=lead", "environment=prod", "--do", "quarantine", "--incident", "INC-1", "--reason", "leak", "--yes")
	c.Bob.Run("approval", "approve", "--kind", "breakglass", "INC-1", "--yes")
	if _, err := c.Alice.Try("breakglass", "status", "INC-1", "--wait"); err == nil {
		t.Error("the order is done, although the lead's enrollment token works")
	}
	contains(c.Alice.Run("breakglass", "targets", "INC-1", "--open"), "enrollment-token .*residual")
	for _, command := range []string{"app remove web/shop", "app identity remove web/shop --id edge"} {
		_, err := c.Lead.Try(strings.Fields(command + " --env prod --yes")...)
		contains(fmt.Sprint(err), "break-glass")
	}

	c.Alice.Run("access", "offboard", "developer", "--dry-run")
	_, err := c.Alice.Try("access", "offboard", "bob", "--yes")
	contains(fmt.Sprint(err), "exit status 2", "ambiguous", "entity:bob", "userpass:bob")
	login.Run(run...)
	for range 2 {
		contains(c.Alice.Run("access", "offboard", "userpass:bob", "--yes"), "Disabled userpass:bob", `web/shop \(prod\) STRIPE_KEY`, "offboard entity:bob")
	}
	c.Bob.Run(run...)
	contains(c.Alice.Run("access", "offboard", "entity:bob", "--yes"), `web/shop \(prod\) STRIPE_KEY`)
	for _, u := range []*company.User{login, c.Bob} {
		if _, err := u.Try("kv", "get", "secret/web/shop/prod/config"); err == nil {
			t.Error("an offboarded person reads production")
		}
	}

	contains(c.Alice.Run("audit", "search", "sys/teams/web"), "member_name=userpass:lead", "member_name=userpass:bob")
	contains(c.Alice.Run("audit", "search", "sys/access/offboard"), "member_name=entity:bob", "dry_run=true member_name=userpass:developer")
	file := filepath.Join(t.TempDir(), "pack.zip")
	c.CI.Run("whoami")
	c.Alice.Run("evidence", "create", "--framework", "soc2", "--since", "1d", "--signer", "developer", "--out", file)
	pack, err := zip.OpenReader(file)
	if err != nil {
		t.Fatal(err)
	}
	defer pack.Close()
	for name, patterns := range map[string][]string{
		"changes/members":         {"userpass:bob,.*added team.web.prod.developer", "userpass:bob,.*removed team.web.prod.developer", "entity:bob,.*offboarded", "!userpass:developer"},
		"authentication":          {"users/lead,The user can log in", "!users/bob,The user can log in"},
		"authentication/entities": {",bob,[^,]*,yes,[^,]+,the last request,", ",alice,[^,]*,no,[^,]*,a login or renewal; later requests are not verified"},
		"access/identities":       {"entity:.*auth/github/role/.*,no,", "!auth/github/role/.*,yes,"},
	} {
		table, err := fs.ReadFile(pack, "items/"+name+".csv")
		contains(fmt.Sprint(string(table), err), patterns...)
	}
}
