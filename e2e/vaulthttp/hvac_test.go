//go:build accept && linux

package vaulthttp

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"flag"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	difference "github.com/google/go-cmp/cmp"
	"golang.org/x/crypto/ssh"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

var rewrite = flag.Bool("rewrite", false, "record the comparison with hvac in compared.tsv")

// TestHvac calls hvac's methods on Vault and on Conclave. The result must equal compared.tsv, which
// TestEndpoints in transport/vaulthttp checks against the compatibility page.
func TestHvac(t *testing.T) {
	testsize.FullOnly(t, "it needs hvac and moto")
	const compared = "../../transport/vaulthttp/testdata/compared.tsv"
	if exec.Command("python3", "-c", `import hvac, importlib.metadata as m; assert m.version("hvac") == "2.3.0"`).Run() != nil {
		t.Skip("needs hvac 2.3.0 (package python3-hvac of Debian 13)")
	}
	harness.Binary(t, harness.Build{}) // the build may download modules
	confineToLoopback(t)
	v, logs := harness.StartVault(t, 1), t.TempDir()
	c := harness.Start(t, harness.Options{Nodes: 1, Shares: 1, Threshold: 1, Configure: func(n *harness.Node) {
		n.Configure(fmt.Sprintf("audit_sink_dir = %q", logs))
	}})
	servers := []fields{
		{
			"name": "Vault", "address": v.Address, "ca_file": tempFile(t, v.CA), "token": v.Token, "shares": v.Keys,
			"audit_file": filepath.Join(logs, "vault.log"), "loopback": fields{},
		},
		{
			"name": "Conclave", "address": c.Nodes[0].HTTP(), "ca_file": tempFile(t, string(c.Config().CA)), "token": c.RootToken, "shares": c.Shares,
			"audit_file": filepath.Join(logs, "conclave.log"), "loopback": fields{"allow_loopback": true},
		},
	}
	for _, settings := range servers {
		for _, standIns := range []func(*testing.T) fields{accountStandIns, awsStandIn, loginStandIns} {
			maps.Copy(settings, standIns(t))
		}
	}
	input, err := json.Marshal(servers)
	if err != nil {
		t.Fatal(err)
	}
	script := exec.CommandContext(t.Context(), "python3", "-B", "testdata/hvac_calls/compare.py")
	script.Stdin, script.Stderr = bytes.NewReader(input), t.Output()
	got, err := script.Output()
	if err != nil {
		t.Fatalf("the comparison is incomplete: %v", err)
	}
	if *rewrite {
		if err := os.WriteFile(compared, got, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(compared)
	if err != nil {
		t.Fatal(err)
	}
	if d := difference.Diff(strings.Split(string(want), "\n"), strings.Split(string(got), "\n")); d != "" {
		t.Errorf("the comparison has changed (recorded -, now +); if that is intended, run this test with -rewrite:\n%s", d)
	}
	harness.Report(t, "each difference is documented", "%d kinds of hvac's requests sent to Vault and Conclave",
		bytes.Count(got, []byte("\n"))-bytes.Count(got, []byte("not called"))-1)
}

// confineToLoopback gives child processes a proxy that forwards nothing and fails the test.
func confineToLoopback(t *testing.T) {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("%s has no stand-in", r.Host)
		w.WriteHeader(http.StatusForbidden)
	}))
	t.Cleanup(proxy.Close)
	for name, value := range map[string]string{"http_proxy": proxy.URL, "https_proxy": proxy.URL, "no_proxy": "127.0.0.0/8"} {
		t.Setenv(name, value)
		t.Setenv(strings.ToUpper(name), value)
	}
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
}

func tempFile(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// accountStandIns starts PostgreSQL and two directories, because the engine rotates its bind
// password.
func accountStandIns(t *testing.T) fields {
	password := ldaptest.Password()
	db, people, services := dbtest.PostgreSQL(t), ldaptest.OpenLDAP(t), ldaptest.OpenLDAP(t)
	db.Exec("CREATE ROLE app LOGIN", "CREATE ROLE engine SUPERUSER LOGIN PASSWORD '"+password+"'")
	people.AddGroup("g", people.AddUser("alice", password))
	services.AddUser("app", password)
	return fields{
		"password": password, "ldap_auth": people.AuthConfig(), "ldap_engine": services.EngineConfig(),
		"postgresql": fields{
			"connection_url": "postgresql://{{username}}:{{password}}@" + db.Address() + "/postgres?sslmode=disable", "username": "engine", "password": password,
		},
	}
}

func awsStandIn(t *testing.T) fields {
	endpoint := harness.StartMoto(t)
	iam := aws.NewIAM(cloud.Direct(), aws.Static(aws.Credentials{AccessKeyID: "setup", SecretAccessKey: "setup"}), endpoint, "")
	settings := fields{"aws": endpoint}
	for _, user := range []string{"engine", "login"} {
		if err := iam.Do(t.Context(), "CreateUser", "UserName", user); err != nil {
			t.Fatal(err)
		}
		key, err := iam.CreateKey(t.Context(), user)
		if err != nil {
			t.Fatal(err)
		}
		settings["aws_"+user] = []string{key.AccessKeyID, key.SecretAccessKey}
	}
	return settings
}

// loginStandIns starts an identity provider and the token review of Kubernetes, and creates a
// client's keys.
func loginStandIns(t *testing.T) fields {
	const account = "system:serviceaccount:default:app"
	kubernetes := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_, _ = io.WriteString(w, `{"status": {"authenticated": true, "audiences": ["app"], "user": {"username": "`+account+`", "uid": "1"}}}`)
	}))
	t.Cleanup(kubernetes.Close)
	idp, ca := testidp.New(t), testca.New(t, "clients")
	idp.Person["iat"], idp.UserInfo["sub"] = time.Now().Unix(), idp.Person["sub"]
	client := ca.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "app"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}})
	key, err := ssh.NewPublicKey(ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize)).Public())
	if err != nil {
		t.Fatal(err)
	}
	return fields{
		"idp": fields{"oidc_discovery_url": idp.URL, "oidc_client_id": idp.Client, "oidc_client_secret": idp.Secret},
		"jwt": idp.Sign(fields{
			"sub": account, "aud": []string{"app"}, "iat": time.Now().Unix(),
			"kubernetes.io": fields{"namespace": "default", "serviceaccount": fields{"name": "app", "uid": "1"}},
		}),
		"kubernetes": kubernetes.URL, "kubernetes_ca": string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: kubernetes.Certificate().Raw})),
		"client_ca": ca.PEM(), "client_file": tempFile(t, client.PEM()+client.KeyPEM()), "ssh_key": string(ssh.MarshalAuthorizedKey(key)),
	}
}
