//go:build accept && linux

package terraform

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// None of these resources makes Conclave contact a server.
const stricter = `
terraform {
  required_providers {
    vault = { source = "registry.terraform.io/hashicorp/vault" }
  }
}
resource "vault_jwt_auth_backend" "github" {
  jwt_validation_pubkeys = [trimspace(%q)]
  bound_issuer           = "https://token.actions.githubusercontent.com"
}
resource "vault_jwt_auth_backend_role" "unbound" {
  backend         = vault_jwt_auth_backend.github.path
  role_name       = "unbound"
  role_type       = "jwt"
  user_claim      = "sub"
  bound_audiences = ["conclave"]
}
resource "vault_ldap_secret_backend" "plain" {
  url      = "ldap://ldap.example"
  binddn   = "cn=conclave"
  bindpass = "initial"
}
resource "vault_database_secret_backend_connection" "redis" {
  for_each          = toset(["default", "plain"])
  backend           = "database"
  name              = each.key
  verify_connection = false
  redis {
    host     = "db.example"
    username = "conclave"
    password = "initial"
  }
}
`

// The provider sends starttls=false although nobody has chosen it, and never sends tls=false.
func TestProviderGetsTLSOrAnError(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "it runs OpenTofu")
	w, c := emptyWorkspace(t), clienttest.Start(t, 1)
	w.env = append(w.env, "VAULT_ADDR="+c.Vault[0], "VAULT_TOKEN="+c.RootToken, "VAULT_CACERT="+w.write("ca.pem", string(c.Config.CA)))
	w.write("main.tf", fmt.Sprintf(stricter, testca.New(t, "keys").PEM()))
	cluster := clienttest.Connect(t, c.Config)
	write := func(path string, input fields) {
		if _, err := cluster.Call(t.Context(), "write", path, input); err != nil {
			t.Fatal(err)
		}
	}
	write("sys/mounts/database", fields{"type": "database"})
	write("database/config/plain", fields{"plugin_name": "redis", "host": "db.example", "tls": false, "verify_connection": false})
	w.must("init")
	out, err := w.run("apply", "-auto-approve")
	for _, fix := range []string{"set its bound_subject", "add allow_insecure=true"} {
		if err == nil || !strings.Contains(strings.Join(strings.Fields(out), " "), fix) {
			t.Errorf("%v; want %q in:\n%s", err, fix, out)
		}
	}
	for name, want := range map[string]string{"default": `"tls":true`, "plain": `"allow_insecure":true`} {
		if got, err := cluster.Call(t.Context(), "read", "database/config/"+name, nil); !strings.Contains(string(got), want) {
			t.Errorf("the connection %s reads as %s, %v", name, got, err)
		}
	}
}
