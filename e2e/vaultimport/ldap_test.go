//go:build accept && linux

package vaultimport

import (
	"fmt"
	"maps"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/otp/otptest"
	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
)

// Vault and the cluster use one directory, so the same login must get the same policies from both.
func TestLDAPAndMFAAreImported(t *testing.T) {
	t.Parallel()
	from, _ := startVault(t)
	d, password := ldaptest.OpenLDAP(t), ldaptest.Password()
	d.AddGroup("Site Admins", d.AddUser("Ann", password))
	d.AddUser("billing", password)
	write := func(path string, input fields) fields { return from.must(t, "POST", path, input) }
	for _, at := range []string{"auth/ldap", "auth/push"} {
		write("sys/"+at, fields{"type": "ldap"})
		write(at+"/config", d.AuthConfig())
	}
	write("auth/ldap/groups/Site Admins", fields{"policies": "ops,dev"})
	write("auth/ldap/groups/local", fields{"policies": "local"})
	write("auth/ldap/users/ann", fields{"policies": "own", "groups": "Local,a"})
	write("sys/mounts/ldap", fields{"type": "ldap"})
	write("ldap/config", d.EngineConfig())
	write("ldap/role/ci", d.DynamicRole())
	write("ldap/static-role/billing", fields{"username": "billing", "rotation_period": "1h"})
	before := write("auth/ldap/login/ann", fields{"password": password})
	write("identity/entity/id/"+before["entity_id"].(string), fields{"name": "ann"})
	totp := write("identity/mfa/method/totp", fields{"issuer": "Example", "method_name": "app"})["method_id"]
	write("identity/mfa/login-enforcement/ann", fields{"mfa_method_ids": totp, "identity_entity_ids": before["entity_id"]})
	duo := write("identity/mfa/method/duo", fields{"secret_key": "a", "integration_key": "a", "api_hostname": d.Process.Address()})["method_id"]
	write("identity/mfa/login-enforcement/push", fields{"mfa_method_ids": duo, "auth_method_accessors": from.must(t, "GET", "sys/auth/push", nil)["accessor"]})

	c := harness.Start(t, harness.Options{Nodes: 1, Shares: 1, Threshold: 1})
	left := map[string]string{"auth/push/config": "MFA", "identity/mfa/login-enforcement/push": "only TOTP", "ldap/static-role/billing": "rotates"}
	first := map[string]string{"auth/ldap/config": "bindpass", "ldap/config": "bindpass", "identity/mfa/login-enforcement/ann": "enroll"}
	maps.Copy(first, left)
	mustLeave(t, imported(t, c, from), first)
	to := api(c)
	to.must(t, "POST", "auth/ldap/config", fields{"bindpass": d.BindPassword})
	to.must(t, "POST", "ldap/config", fields{"bindpass": d.BindPassword})
	mustLeave(t, run(t, c, from), left)

	if account := to.must(t, "GET", "ldap/creds/ci", nil); !d.Accepts(d.UserDN(account["username"].(string)), account["password"].(string)) {
		t.Error("the imported role creates an account that cannot bind")
	}
	if to.must(t, "POST", "auth/ldap/login/ANN", fields{"password": password})["client_token"] != "" {
		t.Fatal("ann needs no passcode after the import")
	}
	enrollment := fields{"method_id": "app", "entity_id": to.must(t, "GET", "identity/entity/name/ann", nil)["id"]}
	key := to.must(t, "POST", "identity/mfa/method/totp/admin-generate", enrollment)["url"].(string)
	after := vaultLogin(t, c, "-method=ldap", "-field=policies", "-mfa=app:"+otptest.Code(t, key, time.Now()), "username=ann", "password="+password)
	if want := fmt.Sprint(before["policies"]); after != want {
		t.Errorf("vault login gets the policies %s, and got %s from Vault", after, want)
	}
}

func vaultLogin(t *testing.T, c *harness.Cluster, args ...string) string {
	x := exec.CommandContext(t.Context(), harness.VaultProgram(t), append([]string{"login"}, args...)...)
	x.Env = []string{"HOME=" + t.TempDir(), "VAULT_ADDR=" + c.Nodes[0].HTTP(), "VAULT_CACERT_BYTES=" + string(c.Config().CA)}
	out, err := x.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return strings.TrimSpace(string(out))
}
