//go:build accept && linux

package transit

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/transitjwt"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func program(t *testing.T, name string) string {
	testsize.FullOnly(t, "it runs "+name)
	path, err := exec.LookPath(name)
	if err != nil {
		t.Skipf("needs %s (conda-forge package %[1]s)", name)
	}
	return path
}

func TestCosign(t *testing.T) {
	t.Parallel()
	cosign, s := program(t, "cosign"), startConclave(t)
	write(t, s.dir, "release", []byte("a release"))
	write(t, s.dir, "other", []byte("another release"))
	s.run(t, cosign, "generate-key-pair", "--kms", "hashivault://sig")
	// These flags keep cosign off public servers.
	s.run(t, cosign, "sign-blob", "-y", "--key", "hashivault://sig", "--use-signing-config=false", "--tlog-upload=false", "--bundle", "b.json", "release")
	for _, key := range []string{"cosign.pub", "hashivault://sig"} {
		verify := []string{"verify-blob", "--key", key, "--bundle", "b.json", "--insecure-ignore-tlog", "--offline", "--trusted-root", "root.json"}
		write(t, s.dir, "root.json", []byte(`{"mediaType": "application/vnd.dev.sigstore.trustedroot+json;version=0.1"}`))
		s.run(t, cosign, append(verify, "release")...)
		if s.command(t, cosign, append(verify, "other")...).Run() == nil {
			t.Errorf("%s verifies another file", key)
		}
	}
}

func TestSops(t *testing.T) {
	t.Parallel()
	sops, s := program(t, "sops"), startConclave(t)
	s.env = append(s.env, "SOPS_DISABLE_VERSION_CHECK=1")
	s.post(t, "keys/sops", nil)
	plain := "password: " + rand.Text() + "\n"
	write(t, s.dir, "app.yaml", []byte(plain))
	sealed := s.run(t, sops, "encrypt", "--hc-vault-transit", s.URL+"/v1/transit/keys/sops", "app.yaml")
	write(t, s.dir, "app.enc.yaml", []byte(sealed))
	s.post(t, "keys/sops/rotate", nil)
	if opened := s.run(t, sops, "decrypt", "app.enc.yaml"); opened != plain || strings.Contains(sealed, plain) {
		t.Errorf("sops decrypts to %q", opened)
	}
}

func TestVaultTransitImport(t *testing.T) {
	t.Parallel()
	vault, s := harness.VaultProgram(t), startConclave(t)
	exported := func(path, version string) any { return s.get(t, "export/"+path)["keys"].(fields)[version] }
	for version, command := range []string{"import", "import-version"} {
		key := b64(rand.Text() + "123456")
		s.run(t, vault, append([]string{"transit", command, "transit/keys/aes", key}, []string{"exportable=true"}[version:]...)...)
		if got := exported("encryption-key/aes", fmt.Sprint(version+1)); got != key {
			t.Errorf("after %s, the key is another", command)
		}
	}
	private, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	der, _ := x509.MarshalPKCS8PrivateKey(private)
	s.run(t, vault, "transit", "import", "transit/keys/ec", base64.StdEncoding.EncodeToString(der), "type=ecdsa-p256", "exportable=true")
	block, _ := pem.Decode([]byte(s.post(t, "keys/ec/csr", nil)["csr"].(string)))
	if request, err := x509.ParseCertificateRequest(block.Bytes); err != nil || request.CheckSignature() != nil || !private.PublicKey.Equal(request.PublicKey) {
		t.Errorf("the request is not signed by the imported key: %v", err)
	}

	other := startVault(t)
	s.post(t, "keys/vault/import", fields{"type": "rsa-4096", "public_key": other.get(t, "wrapping_key")["public_key"]})
	other.post(t, "keys/ec/import", fields{"type": "ecdsa-p256", "ciphertext": s.get(t, "byok-export/vault/ec")["keys"].(fields)["1"]})
	if s.post(t, "verify/ec", fields{"input": "", "signature": other.post(t, "sign/ec", fields{"input": ""})["signature"]})["valid"] != true {
		t.Error("Vault has imported another key from the wrapped export")
	}
}

func TestVaultUnsealsFromConclave(t *testing.T) {
	t.Parallel()
	vault, s := harness.VaultProgram(t), startConclave(t)
	s.post(t, "keys/unseal", nil)
	s.Must(t, "POST", "sys/policies/acl/unseal", fields{"policy": `path "transit/+/unseal" { capabilities = ["update"] }`})
	login := s.Must(t, "write", "auth/token/create", fields{"policies": []string{"unseal"}, "period": "1h"}).Fields()
	s.env = append(s.env, "VAULT_TOKEN="+login["client_token"].(string))
	address := testnet.Reserve() + ".1:8200"
	config := write(t, s.dir, "vault.hcl", fmt.Appendf(nil, `disable_mlock = true
storage "file" { path = "data" }
listener "tcp" {
  address     = %q
  tls_disable = true
}
seal "transit" {
  address     = %q
  key_name    = "unseal"
  mount_path  = "transit/"
  tls_ca_cert = "ca.pem"
}`, address, s.URL))
	sealed := harness.Caller{URL: "http://" + address, HTTP: new(http.Client)}
	for _, initialized := range []bool{false, true} {
		log, _ := os.Create(filepath.Join(s.dir, "vault.log"))
		x := s.command(t, vault, "server", "-config", config)
		x.Stdout, x.Stderr = log, log
		if err := x.Start(); err != nil {
			t.Fatal(err)
		}
		answers := func(path string) func() error {
			return func() error {
				if _, err := sealed.Try(t.Context(), "GET", path, nil); err != nil {
					text, _ := os.ReadFile(log.Name())
					return fmt.Errorf("%w\n%s", err, text)
				}
				return nil
			}
		}
		if !initialized {
			testwait.Eventually(t, answers("sys/init"))
			sealed.Must(t, "PUT", "sys/init", fields{"recovery_shares": 1, "recovery_threshold": 1})
		}
		testwait.Eventually(t, answers("sys/health")) // 200 means unsealed and active
		_, _, _ = x.Process.Kill(), x.Wait(), log.Close()
		s.post(t, "keys/unseal/rotate", nil)
	}
}

// Vault's JWT auth method stands for the authorization server: it verifies the signature, the
// issuer, the subject, the audience and the times.
func TestClientAssertionsVerifyElsewhere(t *testing.T) {
	t.Parallel()
	vault, s := startVault(t), startConclave(t)
	cluster := s.cluster.Client()
	vault.Must(t, "POST", "sys/auth/jwt", fields{"type": "jwt"})
	vault.Must(t, "POST", "auth/jwt/role/billing", fields{"role_type": "jwt", "user_claim": "jti", "bound_subject": "billing", "bound_audiences": "https://login.example.com"})
	for kind, algorithm := range map[string]string{"ecdsa-p256": "ES256", "ecdsa-p521": "ES512", "rsa-2048": "RS256", "ed25519": "EdDSA"} {
		s.post(t, "keys/"+kind, fields{"type": kind})
		key := cluster.TransitKey("", kind)
		set, err := transitjwt.KeySet(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		vault.Must(t, "POST", "auth/jwt/config", fields{"jwks_url": serve(t, set), "bound_issuer": "billing", "jwt_supported_algs": algorithm})
		s.post(t, "keys/"+kind+"/rotate", nil)
		for version, registered := range map[uint32]bool{1: true, 0: false} {
			assertion, err := transitjwt.Sign(t.Context(), key, version, transitjwt.ClientAssertion("billing", "https://login.example.com"))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := vault.Try(t.Context(), "POST", "auth/jwt/login", fields{"role": "billing", "jwt": assertion}); (err == nil) != registered {
				t.Errorf("%s, version %d: %v", kind, version, err)
			}
		}
	}
}

func serve(t *testing.T, body []byte) (url string) {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(body) }))
	t.Cleanup(s.Close)
	return s.URL
}
