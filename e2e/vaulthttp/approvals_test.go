//go:build accept && linux

package vaulthttp

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

const controlGroup = `{
	capabilities = ["create", "read", "update", "delete", "sudo"]
	control_group = { factor "security" { identity { group_names = ["security"], approvals = 1 } } }
}`

// A request that only waited for approval had status 200, so commands that expect no response
// printed "Success!".
func TestVaultCLIReportsAWaitingRequest(t *testing.T) {
	program := harness.VaultProgram(t)
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 1})
	ca, root := filepath.Join(c.Dir, "ca.crt"), c.HTTP(c.Nodes[0])
	if err := os.WriteFile(ca, []byte(c.Config().CA), 0o600); err != nil {
		t.Fatal(err)
	}
	var rules strings.Builder
	for _, path := range strings.Fields("auth/token/revoke* sys/policies/acl/* sys/mounts/* sys/auth/* sys/leases/* secret/*") {
		fmt.Fprintf(&rules, "path %q %s\n", path, controlGroup)
	}
	root.Must(t, "write", "sys/policies/acl/helpdesk", fields{"policy": rules.String()})
	root.Must(t, "write", "sys/auth/userpass", fields{"type": "userpass"})
	logIn := func(name string) (token, entity string) {
		const password = "quiet harbor at dawn"
		root.Must(t, "write", "auth/userpass/users/"+name, fields{"password": password, "token_policies": "helpdesk"})
		login := root.As("").Must(t, "write", "auth/userpass/login/"+name, fields{"password": password}).Fields()
		return login["client_token"].(string), login["entity_id"].(string)
	}
	requester, _ := logIn("sam")
	approver, entity := logIn("ann")
	root.Must(t, "write", "identity/group/name/security", fields{"member_entity_ids": []string{entity}})
	approve := func(id string) {
		root.As(approver).Must(t, "write", "sys/control-group/authorize", fields{"accessor": id})
	}
	vault := func(line string) (string, error) {
		x := exec.CommandContext(t.Context(), program, strings.Fields(line)...)
		x.Env = append(os.Environ(), "HOME="+c.Dir, "VAULT_ADDR="+c.Nodes[0].HTTP(), "VAULT_CACERT="+ca, "VAULT_TOKEN="+requester)
		x.Stdin = strings.NewReader(`path "a" { capabilities = ["read"] }`)
		out, err := x.CombinedOutput()
		return string(out), err
	}
	rejection := regexp.MustCompile(`(?s)Code: 403.*'conclave approval approve ([0-9a-f]+)', repeat`)
	waits := func(line string) (id string) {
		t.Helper()
		out, err := vault(line)
		found := rejection.FindStringSubmatch(out)
		if err == nil || found == nil {
			t.Errorf("vault %s: %v\n%s", line, err, out)
			return ""
		}
		return found[1]
	}

	root.Must(t, "write", "secret/data/app", fields{"data": fields{"user": "held"}})
	for _, line := range []string{
		"policy write new -", "policy delete helpdesk", "secrets enable transit", "secrets tune -description=new secret", "secrets disable secret",
		"auth enable approle", "auth tune -description=new userpass", "auth disable userpass",
		"lease revoke db/creds/a/b", "lease revoke -prefix db", "lease revoke -force -prefix db",
		"kv metadata put -max-versions=1 secret/app", "kv destroy -versions=1 secret/app", "kv metadata delete secret/app",
	} {
		waits(line)
	}

	for name, finish := range map[string]func(line, id string) error{
		"the same command": func(line, _ string) error { _, err := vault(line); return err },
		"a run of the request": func(_, id string) error {
			_, err := c.GRPC().As(requester).Try(t.Context(), "write", "sys/approvals/"+id+"/run", nil)
			return err
		},
	} {
		leaked, _ := logIn("eve")
		works := func() bool {
			_, err := root.As(leaked).Try(t.Context(), "read", "auth/token/lookup-self", nil)
			return err == nil
		}
		line := "token revoke " + leaked
		id := waits(line)
		if again := waits(line); again != id || !works() {
			t.Fatalf("the repetition of the request %s has opened %s, or revoked the token", id, again)
		}
		approve(id)
		if err := finish(line, id); err != nil || works() {
			t.Errorf("%s has not revoked the token: %v", name, err)
		}
	}

	// A response with data keeps Vault's protocol.
	var read struct {
		Info struct{ Token, Accessor string } `json:"wrap_info"`
	}
	if out, err := vault("read -format=json secret/data/app"); err != nil || json.Unmarshal([]byte(out), &read) != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	approve(read.Info.Accessor)
	if out, err := vault("unwrap " + read.Info.Token); err != nil || !strings.Contains(out, "held") {
		t.Errorf("%v\n%s", err, out)
	}
}
