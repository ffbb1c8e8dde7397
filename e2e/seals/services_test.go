//go:build accept && linux

package seals

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud/aws/ambient"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/cloud/azure/azuretest"
	"github.com/conclave-secrets/conclave/internal/cloud/google/googletest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/seal/awskms"
	"github.com/conclave-secrets/conclave/seal/azurekeyvault"
	"github.com/conclave-secrets/conclave/seal/sealtest"
	"github.com/conclave-secrets/conclave/seal/transit"
)

// block returns a seal block from pairs of a setting and its value.
func block(kind string, settings ...string) map[string]string {
	text := fmt.Sprintf("seal %q {\n", kind)
	for i := 0; i < len(settings); i += 2 {
		text += fmt.Sprintf("  %s = %q\n", settings[i], settings[i+1])
	}
	return map[string]string{kind: text + "}"}
}

func run(t *testing.T, env []string, stdin string, command ...string) string {
	t.Helper()
	var stderr bytes.Buffer
	x := exec.Command(command[0], command[1:]...)
	x.Env, x.Stdin, x.Stderr = env, strings.NewReader(stdin), &stderr
	out, err := x.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", command, err, out, &stderr)
	}
	return string(out)
}

// closedPort is a loopback address of this test on which nothing listens.
func closedPort() string { return "http://" + testnet.Reserve() + ".1:1" }

const transitPolicy = `path "transit/encrypt/unseal" { capabilities = ["update"] }
path "transit/decrypt/unseal" { capabilities = ["update"] }
path "transit/+/other" { capabilities = ["update"] }`

func TestVaultTransit(t *testing.T) {
	testsize.Alone(t)
	v := harness.StartDevVault(t)
	vault := func(stdin, line string) string {
		return strings.TrimSpace(run(t, v.Env, stdin, append([]string{harness.VaultProgram(t)}, strings.Fields(line)...)...))
	}
	vault("", "secrets enable transit")
	vault("", "write -f transit/keys/unseal")
	vault("", "write -f transit/keys/other")
	vault(transitPolicy, "policy write unseal -")
	token := vault("", "token create -policy unseal -orphan -period 24h -field token")
	working := transit.Seal{Address: v.Address, Mount: "transit", KeyName: "unseal", TokenFile: sealtest.File(t, token, "\n")}
	other, denied, unavailable := working, working, working
	other.KeyName, denied.TokenFile, unavailable.Address = "other", sealtest.File(t, "wrong"), closedPort()
	sealtest.Run(t, sealtest.Subject{Working: working, OtherKey: other, Denied: denied, Unavailable: unavailable})
	for _, flags := range []string{"-no-default-policy", "-use-limit 50"} {
		s := working
		s.TokenFile = sealtest.File(t, vault("", "token create -policy unseal -period 24h -field token "+flags))
		if v, err := s.Renew(t.Context(), seal.Binding{}); v.Problem == "" {
			t.Errorf("a token with %s has no problem: %v", flags, err)
		}
	}
	for flags, want := range map[string]struct {
		days  int
		final bool
	}{"-period 24h": {1, false}, "-ttl 1h": {32, false}, "-period 24h -explicit-max-ttl 96h": {1, true}, "-ttl 48h -renewable=false": {2, false}} {
		s := working
		s.TokenFile = sealtest.File(t, vault("", "token create -policy unseal -orphan -field token "+flags))
		v, err := s.Renew(t.Context(), seal.Binding{})
		if days := int(time.Until(v.Expires).Hours()+12) / 24; err != nil || days != want.days || v.Final.IsZero() == want.final {
			t.Errorf("the renewal of a token with %s: %+v, %v", flags, v, err)
		}
	}

	c := start(t, testsize.Rounds(3, 1), block("transit", "address", v.Address, "key_name", "unseal", "token_file", working.TokenFile))
	vault("", "write -f transit/keys/unseal/rotate")
	c.awaitWorking()
	vault("", "write transit/keys/unseal/config min_decryption_version=2 min_encryption_version=2 deletion_allowed=true")
	vault("", "write transit/keys/unseal/trim min_available_version=2")
	c.coldStart()

	vault("", "token revoke "+token)
	c.says("operator seals check", "permission denied", "Cold start requires key shares")
	c.says("operator status", "ALARM the seal transit has a problem")
	c.write(working.TokenFile, []byte(vault("", "token create -policy unseal -field token")))
	c.awaitWorking()
	vault("", "delete transit/keys/unseal")
	c.says("operator seals check", "not found", "Cold start requires key shares")
	c.says("operator status", "cannot unseal itself")
	c.serves()
}

func TestConclaveTransit(t *testing.T) {
	testsize.Alone(t)
	kms := start(t, 1, nil)
	kms.Run("", "mount", "enable", "transit", "--type", "transit")
	kms.must("write", "transit/keys/unseal", fields{})
	kms.must("write", "transit/keys/other", fields{})
	kms.Run(transitPolicy, "policy", "write", "unseal", "-")
	issuer := testca.New(t, "nodes")
	node := issuer.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "node"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	certificate, key, authority := sealtest.File(t, node.PEM()), sealtest.File(t, node.KeyPEM()), sealtest.File(t, string(kms.Config().CA))
	kms.Run("", "auth", "enable", "cert")
	kms.must("write", "auth/cert/certs/nodes", fields{"certificate": issuer.PEM(), "token_policies": []string{"unseal"}})
	address := kms.Nodes[0].HTTP()

	working := transit.Seal{Address: address, Mount: "transit", KeyName: "unseal", CertAuthPath: "cert", TLS: cloud.TLSFiles{CA: authority, Certificate: certificate, Key: key}}
	other, denied, unavailable := working, working, working
	other.KeyName, denied.TokenFile, unavailable.TLS.CA = "other", sealtest.File(t, "wrong"), ""
	sealtest.Run(t, sealtest.Subject{Working: working, OtherKey: other, Denied: denied, Unavailable: unavailable})

	seals := block("transit", "address", address, "key_name", "unseal", "tls_ca_cert", authority, "tls_client_cert", certificate, "tls_client_key", key)
	start(t, 1, seals).coldStart()
	kms.configure(seals["transit"])
	kms.says("operator seals add transit", "cannot unseal itself")
}

func TestAWSKMS(t *testing.T) {
	testsize.FullOnly(t, "it needs moto")
	testsize.Alone(t)
	endpoint := harness.StartMoto(t)
	post := func(path, contentType, body string) string {
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, endpoint+path, strings.NewReader(body))
		r.Header.Set("Content-Type", contentType)
		if path == "/" { // moto selects the service by the scope
			r.Header.Set("Authorization", "AWS4-HMAC-SHA256 Credential=setup/20260101/us-east-1/iam/aws4_request, SignedHeaders=host, Signature=0")
		}
		status, response, err := cloud.Send(cloud.Direct(), r)
		if err != nil || status != http.StatusOK {
			t.Fatalf("%s: %d, %v\n%s", body, status, err, response)
		}
		return string(response)
	}
	iam := func(form string) string {
		return post("/", "application/x-www-form-urlencoded", "Version=2010-05-08&UserName=node&Action="+form)
	}
	iam("CreateUser")
	iam(`PutUserPolicy&PolicyName=p&PolicyDocument={"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":"kms:*","Resource":"*"}]}`)
	created := iam("CreateAccessKey")
	element := func(name string) string {
		_, rest, _ := strings.Cut(created, "<"+name+">")
		value, _, _ := strings.Cut(rest, "<")
		return value
	}
	credentials := func(secretKey string) string {
		return sealtest.File(t, "[default]\naws_access_key_id = ", element("AccessKeyId"), "\naws_secret_access_key = ", secretKey)
	}
	post("/moto-api/reset-auth", "text/plain", "0") // from here on it verifies signatures

	working := awskms.Seal{KeyID: "alias/unseal", Region: "eu-west-1", Endpoint: endpoint, CredentialsFile: credentials(element("SecretAccessKey"))}
	kms := aws.Client{Transport: cloud.Direct(), Credentials: ambient.File(working.CredentialsFile), Service: "kms", Target: "TrentService", Region: working.Region, Endpoint: endpoint}
	newKey := func(aliasAction string) (arn string) {
		var out struct{ KeyMetadata struct{ Arn, KeyID string } }
		err := kms.Call(t.Context(), "CreateKey", fields{}, &out)
		if err == nil {
			err = kms.Call(t.Context(), aliasAction, fields{"AliasName": working.KeyID, "TargetKeyId": out.KeyMetadata.KeyID}, new(any))
		}
		if err != nil {
			t.Fatal(err)
		}
		return out.KeyMetadata.Arn
	}
	arn := newKey("CreateAlias")
	denied, unavailable := working, working
	denied.CredentialsFile, unavailable.Endpoint = credentials("wrong"), closedPort()
	sealtest.Run(t, sealtest.Subject{Working: working, Denied: denied, Unavailable: unavailable})

	c := start(t, 3, block("awskms", "region", working.Region, "kms_key_id", working.KeyID, "endpoint", endpoint, "credentials_file", working.CredentialsFile))
	c.says("operator seals list", arn)
	// An alias that is moved neither breaks the cold start nor gives the new key the root key.
	moved := newKey("UpdateAlias")
	c.coldStart()
	c.says("operator seals check", "selects the awskms key "+moved, "Cold start automatic")
	c.Run("", "operator", "seals", "add", "awskms")
	c.Run(c.threshold(), "operator", "share", "submit", "seals")
	c.awaitWorking()
	if f := c.parse(files(c.Nodes[0], "*")[0]); f.Key != moved {
		t.Errorf("the file uses %s", f.Key)
	}
}

func TestAzureKeyVault(t *testing.T) {
	testsize.Alone(t)
	azure := azuretest.Start(t)
	first := azure.Rotate(t, "unseal")
	c := start(t, 1, block("azurekeyvault", "vault_url", azure.URL, "key_name", "unseal", "authority_url", azure.URL, "tls_ca_cert", azure.CAFile,
		"tenant_id", azuretest.Tenant, "client_id", azuretest.ClientID, "client_secret_file", sealtest.File(t, azure.Credential)))
	azure.Rotate(t, "unseal")
	c.awaitWorking()
	azure.Disable("unseal", first)
	c.coldStart()
}

func TestGoogleCloudKMS(t *testing.T) {
	testsize.Alone(t)
	google := googletest.Start(t)
	c := start(t, 1, block("gcpckms", "project", googletest.Project, "region", googletest.Region, "key_ring", googletest.KeyRing,
		"crypto_key", "unseal", "endpoint", google.URL, "credentials_file", sealtest.File(t, google.Key)))
	google.Primary.Store(2)
	c.awaitWorking()
	google.Disabled.Store(1)
	c.coldStart()
}

// The seal and Microsoft's SDK each decrypt what the other has encrypted at the stand-in.
func TestAzureStandInWithTheSDK(t *testing.T) {
	testsize.FullOnly(t, "it downloads and builds the SDK")
	t.Parallel()
	program := filepath.Join(t.TempDir(), "azuresdk")
	run(t, nil, "", "go", "build", "-C", "azuresdk", "-o", program, ".")
	azure := azuretest.Start(t)
	azure.Reliable()
	disabled, version := azure.Rotate(t, "k"), azure.Rotate(t, "k")
	azure.Disable("k", disabled)
	s := azurekeyvault.Seal{
		VaultURL: azure.URL, KeyName: "k", TLS: cloud.TLSFiles{CA: azure.CAFile}, Authority: azure.URL,
		TenantID: azuretest.Tenant, ClientID: azuretest.ClientID, ClientSecretFile: sealtest.File(t, azure.Credential),
	}
	for _, login := range []string{"secret", "assertion"} {
		sdk := func(input []byte, args ...string) (head string, result []byte) {
			command := append([]string{program, azure.URL, azure.CAFile, azuretest.Tenant, azuretest.ClientID, s.ClientSecretFile, login}, args...)
			head, rest, _ := strings.Cut(run(t, []string{}, string(input), command...), "\n")
			return head, []byte(rest)
		}
		seed := secret.Own(sealtest.Random())
		used, blob := sdk(sealtest.Binding.Attach(seed), "wrap", "k", "")
		if back, err := s.Unwrap(context.Background(), seal.Wrapped{Version: used, Blob: blob}, sealtest.Binding); used != version || err != nil || !back.Equal(seed) {
			t.Errorf("the seal does not decrypt for the SDK: %s, %v", used, err)
		}
		wrapped, err := s.Wrap(t.Context(), seed, sealtest.Binding)
		if _, back := sdk(wrapped.Blob, "unwrap", "k", wrapped.Version); err != nil || !bytes.Equal(back, sealtest.Binding.Attach(seed)) {
			t.Errorf("the SDK does not decrypt for the seal: %v", err)
		}
		for want, args := range map[string][]string{"BadParameter": {"unwrap", "k", version}, "Forbidden": {"unwrap", "k", disabled}, "KeyNotFound": {"wrap", "none", ""}} {
			if code, _ := sdk([]byte(rand.Text()), args...); code != want {
				t.Errorf("%v: the SDK reads the error %q, want %s", args, code, want)
			}
		}
	}
}
