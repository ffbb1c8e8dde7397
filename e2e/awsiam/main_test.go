//go:build accept && linux

// Package awsiam tests AWS logins, the AWS engine and identity tokens with other programs.
package awsiam

import (
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

const serverID = "conclave.example"

type fields = map[string]any

// caller fails the test if a request fails.
type caller struct {
	t *testing.T
	*client.Client
}

func start(t *testing.T, nodes int) (*devcluster.Cluster, caller) {
	c := clienttest.Start(t, nodes)
	return c, caller{t, clienttest.Connect(t, c.Config)}
}

func (c caller) do(verb, path string, input any) (out fields) {
	c.t.Helper()
	text, err := c.Call(c.t.Context(), verb, path, input)
	if err == nil {
		err = json.Unmarshal(text, &out)
	}
	if err != nil {
		c.t.Fatalf("%s %s: %v", verb, path, err)
	}
	return out
}

func (c caller) write(path string, input any) fields {
	c.t.Helper()
	return c.do("write", path, input)
}

// enableLogins binds the role "web", which can read everything, to an IAM principal.
func (c caller) enableLogins(connection fields, arn string) {
	config := maps.Clone(connection)
	config["iam_server_id_header_value"] = serverID
	c.write("sys/policies/acl/reader", fields{"policy": `path "*" { capabilities = ["read"] }`})
	c.write("sys/auth/aws", fields{"type": "aws"})
	c.write("auth/aws/config/client", config)
	c.write("auth/aws/role/web", fields{"bound_iam_principal_arn": arn, "token_policies": "reader"})
}

// vaultCLI returns a function that runs Vault's CLI with AWS credentials against the last node.
func vaultCLI(t *testing.T, c *devcluster.Cluster, keys aws.Credentials) func(args string) (string, error) {
	program, home := harness.VaultProgram(t), t.TempDir()
	if err := os.WriteFile(filepath.Join(home, "ca.crt"), c.Config.CA, 0o600); err != nil {
		t.Fatal(err)
	}
	proxy := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { t.Errorf("the CLI tried to reach %s", r.Host) }))
	t.Cleanup(proxy.Close)
	return func(args string) (string, error) {
		x := exec.CommandContext(t.Context(), program, strings.Fields(args)...)
		x.Dir, x.Env = home, []string{
			"HOME=" + home, "VAULT_ADDR=" + c.Vault[len(c.Vault)-1], "VAULT_CACERT=ca.crt", "AWS_EC2_METADATA_DISABLED=true",
			"HTTPS_PROXY=" + proxy.URL, "HTTP_PROXY=" + proxy.URL,
			"AWS_ACCESS_KEY_ID=" + keys.AccessKeyID, "AWS_SECRET_ACCESS_KEY=" + keys.SecretAccessKey, "AWS_SESSION_TOKEN=" + keys.SessionToken,
		}
		out, err := x.CombinedOutput()
		return string(out), err
	}
}

func keysOf(f fields) aws.Credentials {
	token, _ := f["session_token"].(string)
	return aws.Credentials{AccessKeyID: f["access_key"].(string), SecretAccessKey: f["secret_key"].(string), SessionToken: token}
}
