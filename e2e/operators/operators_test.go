//go:build accept && linux

// Package operators runs the Vault clients of External Secrets and cert-manager against a cluster,
// with the manifests of the manual.
package operators

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

type object = map[string]any

// kubernetesAPI issues and reviews service account tokens, which carry their claims unsigned.
func kubernetesAPI(t *testing.T) string {
	type claims struct {
		Sub string   `json:"sub"`
		Aud []string `json:"aud"`
	}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /api/v1/namespaces/{namespace}/serviceaccounts/{name}/token", func(w http.ResponseWriter, r *http.Request) {
		c := claims{Sub: "system:serviceaccount:" + r.PathValue("namespace") + ":" + r.PathValue("name")}
		body, _ := io.ReadAll(r.Body) // protobuf, in which strings are plain
		for _, audience := range []string{"conclave", "vault://prod/conclave"} {
			if strings.Contains(string(body), fmt.Sprintf("%c%s", len(audience), audience)) {
				c.Aud = append(c.Aud, audience)
			}
		}
		text, _ := json.Marshal(c)
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(object{"status": object{"token": "a." + base64.RawURLEncoding.EncodeToString(text) + ".c"}})
	})
	mux.HandleFunc("POST /apis/authentication.k8s.io/v1/tokenreviews", func(w http.ResponseWriter, r *http.Request) {
		var review struct {
			Spec struct {
				Token     string
				Audiences []string
			}
		}
		var c claims
		_ = json.NewDecoder(r.Body).Decode(&review)
		text, _ := base64.RawURLEncoding.DecodeString(strings.Split(review.Spec.Token, ".")[1])
		valid := json.Unmarshal(text, &c) == nil && slices.Contains(c.Aud, review.Spec.Audiences[0])
		_ = json.NewEncoder(w).Encode(object{"status": object{"authenticated": valid, "audiences": c.Aud, "user": object{"username": c.Sub, "uid": c.Sub}}})
	})
	server := httptest.NewServer(mux)
	t.Cleanup(server.Close)
	return server.URL
}

func TestOperators(t *testing.T) {
	testsize.FullOnly(t, "it downloads and builds the operators' packages")
	dir := t.TempDir()
	run := func(t *testing.T, c *exec.Cmd) []byte {
		t.Helper()
		var stderr strings.Builder
		c.Stderr = &stderr
		out, err := c.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s%s", c.Args[:2], err, out, &stderr)
		}
		return out
	}
	save := func(name string, data []byte) string {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	// Without optimization, the build takes about half the time.
	build := exec.Command("go", "build", "-gcflags=all=-N -l -dwarf=false", "-gcflags=std=", "-ldflags=-s -w", "-o", filepath.Join(dir, "clients"), ".")
	build.Dir, build.Env = "clients", append(os.Environ(), "GOFLAGS=-buildvcs=false -trimpath", "CGO_ENABLED=0")
	run(t, build)

	cluster, api, password := harness.Start(t, harness.Options{Nodes: 1}), kubernetesAPI(t), rand.Text()
	cluster.Run("", "auth", "enable", "kubernetes")
	cluster.Run("", "write", "auth/kubernetes/config", "kubernetes_host="+api, "allow_loopback=true")
	cluster.Run("", "kv", "put", "secret/billing/db", "password=first")
	cluster.Run(password, "kv", "put", "secret/billing/db", "password=-")
	cluster.Run("", "kv", "put", "secret/billing/settings", "region=east")
	page := testguide.Document(t, "deliver/kubernetes-operators.md")
	commands := exec.Command("bash", "-e", "-c", strings.Join(testguide.Scripts(page), "\n"))
	commands.Env = cluster.Environment()
	run(t, commands)

	ca := cluster.Config().CA
	manifests := strings.NewReplacer("https://conclave.conclave.svc:8200", cluster.Nodes[0].HTTP(), "BASE64_CA", base64.StdEncoding.EncodeToString(ca)).
		Replace(strings.Join(testguide.Blocks(page, "yaml"), "\n---\n"))
	kubeconfig := save("kubeconfig", fmt.Appendf(nil, `{apiVersion: v1, kind: Config, current-context: c,
  contexts: [{name: c, context: {cluster: c}}], clusters: [{name: c, cluster: {server: %q}}]}`, api))
	call := func(t *testing.T, operator string, argument []byte) (results map[string]string) {
		c := exec.Command(filepath.Join(dir, "clients"), operator, save(operator, argument))
		c.Env, c.Stdin = []string{"KUBECONFIG=" + kubeconfig}, strings.NewReader(manifests)
		if err := json.Unmarshal(run(t, c), &results); err != nil {
			t.Fatal(err)
		}
		return results
	}

	t.Run("External Secrets", func(t *testing.T) {
		want := map[string]string{
			"store": "Ready", "DB_PASSWORD": password, "region": "east", "first version": "first", "absent": "true", "denied": "true",
			"pushed": "from a pod", "found by name": "1", "found by tag": "1", "exists after deletion": "false",
		}
		if diff := cmp.Diff(want, call(t, "external-secrets", ca)); diff != "" {
			t.Error(diff)
		}
	})
	t.Run("cert-manager", func(t *testing.T) {
		const name = "billing.prod.svc"
		key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
		csr, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{name}}, key)
		if err != nil {
			t.Fatal(err)
		}
		issued, roots := call(t, "cert-manager", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: csr})), x509.NewCertPool()
		roots.AppendCertsFromPEM([]byte(issued["ca.crt"]))
		block, _ := pem.Decode([]byte(issued["tls.crt"]))
		leaf, err := x509.ParseCertificate(block.Bytes)
		if err == nil {
			_, err = leaf.Verify(x509.VerifyOptions{Roots: roots, DNSName: name})
		}
		if err != nil || !key.PublicKey.Equal(leaf.PublicKey) || leaf.NotAfter.Sub(leaf.NotBefore).Round(time.Hour) != 24*time.Hour {
			t.Errorf("the certificate is %s: %v", issued["tls.crt"], err)
		}
	})
}
