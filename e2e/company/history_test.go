//go:build accept && linux

package company

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"regexp"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

const hvacRollback = `
import hvac, os
kv = hvac.Client(url=os.environ["VAULT_ADDR"], verify=os.environ["VAULT_CACERT"]).secrets.kv.v2
path = "web/orders/prod/config"
metadata = kv.read_secret_metadata(path)["data"]
values = {int(n): kv.read_secret_version(path, version=int(n))["data"]["data"] for n in metadata["versions"]}
try:
    kv.read_secret_version(path, version=3)
except hvac.exceptions.InvalidPath:
    kv.create_or_update_secret(path, values[1], cas=metadata["current_version"])
print(kv.list_secrets("web/orders/prod")["data"]["keys"], sorted(values)[:2], kv.read_secret_version(path)["data"]["data"]["STRIPE_KEY"])
`

// Many edits of one variable do not displace the history of another, whichever client reads it.
func TestLongHistory(t *testing.T) {
	t.Parallel()
	harness.VaultProgram(t)
	if exec.Command("/usr/bin/python3", "-c", "import hvac").Run() != nil {
		t.Skip("needs hvac (Debian package python3-hvac)")
	}
	c := company.StartByHand(t, harness.Build{})
	c.Alice.Run("team", "create", "web", "--admin", "lead")
	c.Lead.Run("env", "init", "web/orders")
	c.Lead.Run("team", "add", "web", "developer", "--role", "developer", "--env", "prod")
	var login struct {
		Auth struct {
			Token string `json:"client_token"`
		}
	}
	node := c.Cluster.Nodes[0]
	if err := json.Unmarshal(c.Cluster.HTTP(node).As("").Must(t, "write", "auth/userpass/login/lead", map[string]string{"password": c.Lead.Password}).Body, &login); err != nil {
		t.Fatal(err)
	}
	do := func(u *company.User, script, want string) {
		t.Helper()
		out := u.With("PROD=--app web/orders --env prod", "CONFIG=secret/web/orders/prod/config").Shell(script)
		if !regexp.MustCompile(want).MatchString(out) {
			t.Errorf("%s: want %q in:\n%s", script, want, out)
		}
	}
	vault := c.Lead.With("VAULT_ADDR="+node.HTTP(), "VAULT_TOKEN="+login.Auth.Token, "VAULT_CACERT="+c.Lead.WriteFile("ca.crt", string(c.Cluster.Config().CA)))
	do(c.Lead, "conclave env set $PROD STRIPE_KEY=first-key PORT=3000; for r in a b c; do conclave env set $PROD RELEASE=$r; done", "changed RELEASE")
	do(c.Lead, "conclave env history $PROD STRIPE_KEY", `CHANGES\n1 .*added STRIPE_KEY\n$`)
	do(c.Developer, "conclave env set $PROD STRIPE_KEY=second-key", "changed STRIPE_KEY")
	edits, lead := testsize.Rounds(1500, 60), c.Cluster.HTTP(node).As(login.Auth.Token)
	for i := range edits {
		lead.Must(t, "write", "sys/variables/web/orders/prod", map[string]any{"set": []map[string]string{{"name": "RELEASE", "value": fmt.Sprint("r", i+1)}}})
	}
	do(c.Lead, "conclave env history $PROD STRIPE_KEY", `\n5 .*developer +changed STRIPE_KEY\n1 .*lead +added STRIPE_KEY\n$`)
	do(c.Developer, "conclave env annotate $PROD STRIPE_KEY --note billing; conclave env list $PROD", "STRIPE_KEY .*billing")
	do(c.Developer, "! conclave env annotate $PROD RELEASE --setting", "permission denied")
	do(c.Lead, "conclave env annotate $PROD RELEASE --setting; conclave env list $PROD", "\nRELEASE .*setting")
	do(c.Lead, "! conclave env rollback $PROD RELEASE", fmt.Sprintf("~ RELEASE  r%d -> r%d, from version", edits, edits-1))
	do(c.Lead, "! conclave env rollback $PROD STRIPE_KEY", `~ STRIPE_KEY  \(hidden\) -> \(hidden\), from version 1`)
	restored := fmt.Sprintf("first-key\n?r%d", edits)
	do(c.Lead, "conclave env rollback $PROD STRIPE_KEY --yes; conclave run $PROD -- printenv STRIPE_KEY RELEASE", restored)
	do(vault, "vault kv get -field=STRIPE_KEY $CONFIG; vault kv get -field=RELEASE $CONFIG", restored)

	do(vault, "vault kv list secret/web/orders/prod; vault kv metadata get $CONFIG", `(?s)config.*Version 1 [^V]*Value[^V]*Version 5 `)
	do(vault, "vault kv rollback -version=5 $CONFIG; vault kv get -field=STRIPE_KEY $CONFIG", "second-key")
	do(vault, "/usr/bin/python3 -c '"+hvacRollback+"'", `\['config'\] \[1, 5\] first-key`)
	do(c.Lead, "conclave env list $PROD; conclave env rollback $PROD 5 --yes; conclave run $PROD -- printenv STRIPE_KEY", "(?s)PORT.*second-key")
	do(c.Lead, "conclave kv rollback $CONFIG --version 1; conclave kv get $CONFIG --field STRIPE_KEY", "first-key")
	do(c.Lead, "! conclave env rollback $PROD 3 --yes", "version 3 is no longer kept")
}
