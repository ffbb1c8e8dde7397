//go:build accept && linux

package company

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
)

// The check used to look only at literal names, and a script could delete a target.
func TestAppCheckFailsExactlyWhenRunFails(t *testing.T) {
	t.Parallel()
	const target, app, service = "secret/web/shared/prod/stripe", " web/orders --env prod", " --app web/orders --env prod"
	c := company.Start(t)
	do := func(u *company.User, line string) string { return u.Shell("conclave " + line + " 2>&1") }
	c.Alice.Input(`path "unused" { capabilities = ["deny"] }`).Run("policy", "write", "limit", "-")
	do(c.Alice, "app create web/orders")
	do(c.Alice, "kv put "+target+" value=example other=1 --class variables --owner web --env prod")
	do(c.Alice, "env set --yes --ref 'KEY=${"+target+"#value}'"+service)
	enroll := func(id string) *company.User {
		u := c.NewUser(id)
		do(c.Alice, "app identity add"+app+" --identity cert --policy limit --id "+id+" --out "+u.Home+"/token")
		do(u, "enroll --token-file "+u.Home+"/token")
		return u
	}
	server, admin := enroll("first"), c.Alice
	agree := func(after string, starts bool) {
		t.Helper()
		_, ran := server.Try(strings.Fields("run" + service + " -- printenv KEY")...)
		out, checked := admin.Try(strings.Fields("env check" + service)...)
		if (ran == nil) != starts || (checked == nil) != starts || !starts && !strings.Contains(out, target) {
			t.Errorf("after %s, the service must start: %v\nrun: %v\ncheck: %v\n%s", after, starts, ran, checked, out)
		}
	}
	agree("the setup", true)
	breaks := func(change, repair string) {
		t.Helper()
		change = strings.ReplaceAll(change, "TARGET", target)
		if _, err := admin.Try(strings.Fields(change)...); err == nil || !strings.Contains(err.Error(), "KEY in web/orders (prod)") {
			t.Errorf("%s: got %v, want a rejection that names the reference", change, err)
		}
		agree("the rejection of "+change, true)
		do(admin, "kv delete secret/web/orders/prod/config") // now nothing needs the target
		do(admin, change)
		do(admin, "kv undelete secret/web/orders/prod/config")
		agree(change, false)
		do(admin, strings.ReplaceAll(repair, "TARGET", target))
		agree(repair, true)
	}
	// This comes first, because the directory of a team rejects other labels.
	breaks("kv metadata put TARGET --owner shop", "kv metadata put TARGET --owner web")
	do(c.Alice, "team create web --admin lead")
	admin = c.Lead
	contains(t, do(admin, "kv readers "+target), "web/orders (prod)")
	breaks("kv delete TARGET", "kv undelete TARGET")
	breaks("kv move TARGET TARGET-live", "kv undelete TARGET")
	breaks("kv patch TARGET --remove value", "kv rollback TARGET")
	breaks("kv destroy TARGET --yes", "kv put TARGET value=second")
	breaks("kv metadata purge TARGET --yes", "kv put TARGET value=third --class variables")
	for _, denied := range []string{"secret/data/web/shared/prod/stripe", "unused"} {
		c.Alice.Input(`path "`+denied+`" { capabilities = ["deny"] }`).Run("policy", "write", "limit", "-")
		agree("a deny on "+denied, denied == "unused")
	}
	do(c.Lead, "app remove --yes"+app)
	do(c.Lead, "app create"+app)
	server = enroll("second")
	agree("the app was created again", true)
}
