//go:build accept && linux

package vaultimport

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/vaultimport"
	"github.com/conclave-secrets/conclave/e2e/harness"
)

// The advice of the report is run as it is printed. It let an issuing CA sign its own successor,
// and omitted the name that roles refer to.
func TestAuthoritiesAreImported(t *testing.T) {
	t.Parallel()
	v, c, dir := harness.StartDevVault(t), harness.Start(t, harness.Options{Nodes: 1}), t.TempDir()
	shell := func(script string) string {
		t.Helper()
		x := exec.Command("bash", "-ec", script)
		path := filepath.Dir(harness.VaultProgram(t)) + ":" + filepath.Dir(harness.Binary(t, harness.Build{})) + ":" + os.Getenv("PATH")
		x.Dir, x.Env = dir, append(c.Environment(), "VAULT_ADDR="+v.Address, "VAULT_TOKEN="+v.Token, "PATH="+path)
		out, err := x.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return string(out)
	}
	shell(`vault secrets enable -max-lease-ttl=87600h pki; vault secrets enable ssh
		vault write -field=certificate pki/root/generate/internal common_name=Old key_type=ec ttl=87600h > old.pem
		vault secrets enable -path=int -max-lease-ttl=87600h pki
		vault write -field=csr int/intermediate/generate/internal common_name=Issuing key_type=ec |
			vault write -field=certificate pki/root/sign-intermediate csr=- ttl=9000h max_path_length=0 | vault write int/intermediate/set-signed certificate=-
		vault write int/issuer/default issuer_name=issuing
		vault write int/roles/named allow_any_name=true key_type=ec issuer_ref=issuing
		vault write pki/config/crl expiry=48h
		vault write pki/roles/web allowed_domains=example.com allow_subdomains=true allow_localhost=false allow_ip_sans=false key_type=ec ttl=1h
		vault write ssh/config/ca key_type=ed25519
		vault write ssh/roles/ops key_type=ca allow_user_certificates=true allowed_users=ops ttl=1h`)
	run := func() *vaultimport.Report {
		from := &vaultimport.Source{Address: v.Address, Token: v.Token, HTTP: new(http.Client)}
		r, err := vaultimport.Run(t.Context(), from, c.Client(), vaultimport.Options{Mounts: []string{"int", "pki", "ssh"}})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	first := run()
	if fmt.Sprint(first.Copied) != "map[mounts:3 roles:3 settings:1]" || len(first.Left) != 3 {
		t.Fatalf("the first import: %+v", first)
	}
	for _, left := range first.Left {
		for _, command := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(left.Reason, -1) {
			shell(strings.NewReplacer("NAME", "New", "TTL", "8760h", "/ID ", "/default ").Replace(command[1]))
		}
	}
	if second := run(); len(second.Copied)+len(second.Left) > 0 {
		t.Errorf("the second import: %+v", second)
	}
	shell(`conclave pki issue a.example.com --role web --out a; diff <(cat old.pem; echo) a/ca.crt
		conclave write int/issue/named common_name=a.example.com
		conclave write ssh/issue/ops valid_principals=ops key_type=ed25519`)
	for _, name := range []string{"common_name=localhost", "common_name=a.example.com ip_sans=10.0.0.1"} {
		shell(`conclave write pki/issue/web ` + name + ` 2>&1 | grep 'not allowed by this role'`)
	}
}
