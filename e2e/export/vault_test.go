//go:build accept && linux

package export

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/crypto/ssh"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// api is Conclave or Vault.
type api struct {
	*testing.T
	harness.Caller
}

func (a api) write(path string, in any) fields {
	a.Helper()
	return a.Must(a, "write", path, in).Fields()
}

func (a api) read(path string) fields { a.Helper(); return a.Must(a, "read", path, nil).Fields() }

func (a api) mount(path, kind string) {
	a.write("sys/mounts/"+path, fields{"type": kind, "config": fields{"max_lease_ttl": "8760h"}})
}

func (a api) same(what string, want, got any) {
	a.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		a.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// TestLeaveForVault runs the manual's commands, and stops the cluster after the snapshot.
func TestLeaveForVault(t *testing.T) {
	t.Parallel()
	vault, c := harness.StartDevVault(t), harness.Start(t, harness.Options{Nodes: 1})
	from, to := api{t, c.HTTP(c.Nodes[0])}, api{t, vault.Caller()}
	to.Must(t, "delete", "sys/mounts/secret", nil)
	must(c.Client().KV("secret").Put(t.Context(), "binary", client.Bytes([]byte{0, 0xff})))
	from.write("sys/auth/token/tune", fields{"max_lease_ttl": "24h"})
	checks := []func(api){secrets(from), passcodes(from), ciphertexts(from), certificates(from), sshCertificates(from), databases(from)}

	dir, age := t.TempDir(), harness.Age(t)
	for i, share := range c.Shares {
		if err := os.WriteFile(fmt.Sprint(dir, "/share-", i+1), []byte(share+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, script := range testguide.Scripts(testguide.Document(t, "operate/export.md")) {
		script = strings.ReplaceAll(script, "/usr/share/doc/conclave", harness.Root())
		x := exec.CommandContext(t.Context(), "bash", "-eo", "pipefail", "-c", `PATH=$0:$PATH; `+script, age)
		x.Dir, x.Env = dir, c.Environment()
		if strings.Contains(script, "load-export") {
			x.Env = vault.Env
		}
		out, err := x.CombinedOutput()
		if t.Logf("%s", out); err != nil {
			t.Fatalf("%s: %v", script, err)
		}
		if c.Nodes[0].Running() {
			c.Nodes[0].Kill()
		}
	}
	for _, check := range checks {
		check(to)
	}

	plain := must(export(t, filepath.Join(dir, "final.archive"), c.Shares))
	for path, want := range map[string]string{
		"transit/keys/aes256-gcm96": "not exportable", "totp/keys/SHA1": "not exportable",
		"secret/web/orders/prod/config#ISSUED": "a role issues", "secret/web/orders/prod/config#BROKEN": "broken",
	} {
		if !strings.Contains(plain.omitted[path], want) || plain.items[path] != nil {
			t.Errorf("%s is exported, or listed as %q", path, plain.omitted[path])
		}
	}
	to.same("the limit of tokens", 86400.0, plain.items["sys/auth/token/tune"]["max_lease_ttl"])
	to.same("private keys without the flag", 0, strings.Count(plain.text, "PRIVATE KEY"))
	to.same("transit keys without the flag", 1, strings.Count(plain.text, `"backup"`))
}

// value returns the data of a KV version with exact numbers, or the status of the failure.
func (a api) value(path string) any {
	r, err := a.Try(a.Context(), "read", path, nil)
	var version struct{ Data any }
	d := json.NewDecoder(bytes.NewReader(r.Data))
	if d.UseNumber(); err != nil || d.Decode(&version) != nil {
		return r.Status
	}
	return version.Data
}

func secrets(a api) func(api) {
	paths := []string{"secret/data/binary", "secret/data/a%20b/%C3%BC%23%3F", "old/data/a"}
	a.mount("old", "kv")
	for _, path := range paths[1:] {
		a.write(path, []byte(`{"data": {"text": "<\"ü\u2028\n>", "big": 9007199254740991, "exact": 0.1, "list": [null, true, {}]}}`))
	}
	for n := 1; n <= 13; n++ {
		a.write("secret/data/db", fields{"data": fields{"n": fmt.Sprint(n)}})
		paths = append(paths, fmt.Sprint("secret/data/db?version=", n))
	}
	a.write("secret/delete/db", fields{"versions": []int{6, 13}})
	a.write("secret/destroy/db", fields{"versions": []int{7}})
	a.write("secret/metadata/db", fields{"cas_required": true, "custom_metadata": fields{"team": "web"}})
	a.write("secret/metadata/empty", fields{"max_versions": 2})
	const policy = `path "secret/data/db" { capabilities = ["read"] }`
	a.write("sys/policies/acl/reader", fields{"policy": policy})
	want := fields{}
	for _, path := range paths {
		want[path] = a.value(path)
	}
	return func(v api) {
		for _, path := range paths {
			v.same(path, want[path], v.value(path))
		}
		v.write("secret/undelete/db", fields{"versions": []int{6, 7}})
		v.same("undeleted", fields{"n": "6"}, v.value("secret/data/db?version=6"))
		v.same("destroyed", 404, v.value("secret/data/db?version=7"))
		v.same("metadata", fields{"team": "web"}, v.read("secret/metadata/db")["custom_metadata"])
		v.same("policy", policy, v.read("sys/policies/acl/reader")["policy"])
	}
}

// passcodes lets Vault validate Conclave's codes, which also works if a period ends in between.
func passcodes(a api) func(api) {
	a.mount("totp", "totp")
	codes := fields{}
	for algorithm, digits := range map[string]int{"SHA1": 6, "SHA512": 8} {
		a.write("totp/keys/"+algorithm, fields{"generate": true, "exported": false, "issuer": "a", "account_name": "b", "algorithm": algorithm, "digits": digits, "period": 3600, "key_size": 21})
		codes[algorithm] = a.read("totp/code/" + algorithm)["code"]
	}
	return func(v api) {
		for name, code := range codes {
			v.same("the code of "+name, true, v.write("totp/code/"+name, fields{"code": code})["valid"])
		}
	}
}

func ciphertexts(a api) func(api) {
	const text = "aGVsbG8="
	a.mount("transit", "transit")
	encrypted, signed := map[any]string{}, map[any]string{}
	for i, kind := range []string{"aes256-gcm96", "chacha20-poly1305", "rsa-2048", "ecdsa-p256", "ed25519"} {
		a.write("transit/keys/"+kind, fields{"type": kind, "derived": i == 1, "convergent_encryption": i == 1, "exportable": i == 4})
		for version := range 2 {
			if version > 0 {
				a.write("transit/keys/"+kind+"/rotate", fields{})
			}
			if i <= 2 {
				encrypted[a.write("transit/encrypt/"+kind, fields{"plaintext": text, "context": text})["ciphertext"]] = kind
			} else {
				signed[a.write("transit/sign/"+kind, fields{"input": text})["signature"]] = kind
			}
		}
	}
	return func(v api) {
		for ciphertext, kind := range encrypted {
			v.same(kind, text, v.write("transit/decrypt/"+kind, fields{"ciphertext": ciphertext, "context": text})["plaintext"])
		}
		for signature, kind := range signed {
			v.same(kind, true, v.write("transit/verify/"+kind, fields{"signature": signature, "input": text})["valid"])
		}
		v.same("exportable", false, v.read("transit/keys/aes256-gcm96")["exportable"])
	}
}

func der(text any) []byte {
	block, _ := pem.Decode([]byte(text.(string)))
	return block.Bytes
}

func certificates(a api) func(api) {
	a.mount("root", "pki")
	a.mount("pki", "pki")
	trusted := x509.VerifyOptions{DNSName: "a.example.com", Roots: x509.NewCertPool(), Intermediates: x509.NewCertPool()}
	root := a.write("root/root/generate/internal", fields{"common_name": "Root", "key_type": "ec", "ttl": "8000h"})["certificate"].(string)
	trusted.Roots.AppendCertsFromPEM([]byte(root))
	csr := a.write("pki/intermediate/generate/internal", fields{"common_name": "Issuing", "key_type": "ec"})["csr"]
	issuing := a.write("root/root/sign-intermediate", fields{"csr": csr, "common_name": "Issuing", "ttl": "4000h"})["certificate"].(string)
	a.write("pki/intermediate/set-signed", fields{"certificate": issuing + "\n" + root})
	a.write("pki/root/generate/internal", fields{"common_name": "Not the default", "key_type": "ec", "ttl": "8000h"})
	a.write("pki/roles/web", fields{"allowed_domains": "example.com", "allow_subdomains": true, "allow_localhost": false, "key_type": "ec", "ttl": "1h"})
	request := fields{"common_name": trusted.DNSName}
	revoked := a.write("pki/issue/web", request)
	a.write("pki/revoke", fields{"serial_number": revoked["serial_number"]})
	return func(v api) {
		issued := v.write("pki/issue/web", request)
		trusted.Intermediates.AppendCertsFromPEM([]byte(issued["issuing_ca"].(string)))
		if _, err := must(x509.ParseCertificate(der(issued["certificate"]))).Verify(trusted); err != nil {
			v.Error(err)
		}
		if _, err := v.Try(v.Context(), "write", "pki/issue/web", fields{"common_name": "localhost"}); err == nil {
			v.Error("the role has lost a restriction")
		}
		entries := must(x509.ParseRevocationList(der(v.read("pki/cert/crl")["certificate"]))).RevokedCertificateEntries
		if len(entries) != 1 || entries[0].SerialNumber.Cmp(must(x509.ParseCertificate(der(revoked["certificate"]))).SerialNumber) != 0 {
			v.Error("Vault's CRL lacks the revoked certificate")
		}
	}
}

func sshCertificates(a api) func(api) {
	parse := func(text any) ssh.PublicKey {
		key, _, _, _, err := ssh.ParseAuthorizedKey([]byte(text.(string)))
		return must(key, err)
	}
	a.mount("ssh", "ssh")
	ca := a.write("ssh/config/ca", fields{"key_type": "ed25519"})["public_key"]
	a.write("ssh/roles/ops", fields{"key_type": "ca", "allow_user_certificates": true, "allowed_users": "ops", "default_user": "ops"})
	return func(v api) {
		cert := parse(v.write("ssh/issue/ops", fields{"key_type": "ed25519"})["signed_key"]).(*ssh.Certificate)
		v.same("the SSH CA", parse(ca).Marshal(), cert.SignatureKey.Marshal())
		v.same("the SSH certificate", nil, new(ssh.CertChecker).CheckCert("ops", cert))
	}
}

func databases(a api) func(api) {
	pg := dbtest.PostgreSQL(a.T)
	pg.Exec("CREATE ROLE manager SUPERUSER LOGIN PASSWORD 'first'", "CREATE ROLE orders LOGIN")
	a.mount("database", "database")
	a.write("database/config/pg", fields{
		"plugin_name": "postgresql", "username": "manager", "password": "first", "allowed_roles": "*",
		"connection_url": "postgresql://{{username}}:{{password}}@" + pg.Address() + "/postgres?sslmode=disable",
	})
	a.write("database/rotate-root/pg", fields{})
	a.write("database/roles/web.prod.app", fields{"db_name": "pg", "creation_statements": `CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'`})
	a.write("database/static-roles/web.prod.orders", fields{"db_name": "pg", "username": "orders", "rotation_period": "24h"})
	a.write("sys/services/web/orders", fields{})
	for _, name := range []string{"mail", "gone"} {
		a.write("secret/data/web/shared/prod/"+name, fields{"data": fields{"host": "mx"}})
		a.write("secret/metadata/web/shared/prod/"+name, fields{"owner": "web", "environment": "prod"})
	}
	a.write("sys/variables/web/orders/prod", fields{"grant": true, "set": []fields{
		{"name": "PORT", "value": "25"},
		{"name": "MAIL", "reference": true, "value": "${secret/web/shared/prod/mail#host}:${PORT}"},
		{"name": "BROKEN", "reference": true, "value": "${secret/web/shared/prod/gone#host}"},
		{"name": "STATIC", "reference": true, "value": "${database/static-creds/web.prod.orders#password}"},
		{"name": "ISSUED", "reference": true, "value": "${database/creds/web.prod.app#password}"},
	}})
	a.Must(a, "delete", "secret/data/web/orders/prod/config", nil) // or the target could not be deleted
	a.Must(a, "delete", "secret/data/web/shared/prod/gone", nil)
	a.write("secret/undelete/web/orders/prod/config", fields{"versions": []int{1}})
	static := a.read("database/static-creds/web.prod.orders")["password"].(string)
	return func(v api) {
		v.same("variables", fields{"PORT": "25", "MAIL": "mx:25", "STATIC": static}, v.value("secret/data/web/orders/prod/config"))
		issued := v.read("database/creds/web.prod.app")
		for user, password := range map[string]string{"orders": static, issued["username"].(string): issued["password"].(string), "manager": "first"} {
			if _, err := pg.Query(user, password, "SELECT 1"); (err == nil) == (user == "manager") {
				v.Errorf("the login of %s: %v", user, err)
			}
		}
	}
}
