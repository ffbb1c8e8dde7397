//go:build accept

// Package stores tests the AWS Secrets Manager API, and the stand-ins for other stores, with the
// vendors' clients.
package stores

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

const (
	region  = "eu-central-1"
	roleARN = "arn:aws:iam::000000000000:role/app"
)

// served is a cluster with the API enabled, and a role for web identity logins.
type served struct {
	endpoint, caFile, jwtFile string
	// cli is the environment of the conclave command.
	cli []string
}

// serve uses the last of three nodes, which forwards writes to the leader.
func serve(t *testing.T) served {
	cluster, idp := clienttest.Start(t, 3), testidp.New(t)
	operator := clienttest.Connect(t, cluster.Config)
	write := func(path string, input map[string]any) {
		if _, err := operator.Call(t.Context(), "write", path, input); err != nil {
			t.Fatal(path, err)
		}
	}
	write("sys/policies/acl/app", map[string]any{"policy": `path "secret/*" { capabilities = ["create", "read", "update", "delete", "scan"] }`})
	write("sys/auth/jwt", map[string]any{"type": "jwt"})
	write("auth/jwt/config", map[string]any{"oidc_discovery_url": idp.URL, "allow_loopback": true})
	write("auth/jwt/role/app", map[string]any{"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave", "token_policies": "app"})
	write("sys/aws-api/config", map[string]any{"kv_mount": "secret", "auth_method": "jwt"})
	s := served{endpoint: cluster.Vault[2] + "/aws", caFile: file(t, string(cluster.Config.CA))}
	s.jwtFile = file(t, idp.Sign(map[string]any{"sub": "shop", "aud": "conclave"})+"\n")
	s.cli = []string{"CONCLAVE_ADDR=" + cluster.Config.Addresses[0], "CONCLAVE_CACERT=" + s.caFile, "CONCLAVE_TOKEN=" + cluster.RootToken}
	return s
}

// awsEnvironment gives a client one endpoint for both services, and no other source of credentials.
// A request for any other host goes to a proxy that fails the test.
func awsEnvironment(t *testing.T, endpoint string, more ...string) []string {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t.Errorf("the client tried to reach %s", r.Host)
		w.WriteHeader(http.StatusForbidden)
	}))
	t.Cleanup(proxy.Close)
	allowed, err := url.Parse(endpoint)
	if err != nil {
		t.Fatal(err)
	}
	more = append(more, "HTTP_PROXY="+proxy.URL, "HTTPS_PROXY="+proxy.URL, "NO_PROXY="+allowed.Hostname())
	// The Go SDK ignores AWS_ENDPOINT_URL when it logs in.
	more = append(more, "AWS_ENDPOINT_URL_STS="+endpoint)
	return append(more, "HOME="+t.TempDir(), "AWS_EC2_METADATA_DISABLED=true", "AWS_ENDPOINT_URL_SECRETS_MANAGER="+endpoint,
		"AWS_REGION="+region, "AWS_DEFAULT_REGION="+region, "AWS_PAGER=", "LC_ALL=C.UTF-8")
}

func (s served) webIdentity(t *testing.T) []string {
	return awsEnvironment(t, s.endpoint, "AWS_CA_BUNDLE="+s.caFile, "AWS_ROLE_ARN="+roleARN, "AWS_WEB_IDENTITY_TOKEN_FILE="+s.jwtFile)
}

// motoProgram finds a program in the environment that has moto, the AWS CLI and boto3.
func motoProgram(t *testing.T, name string) string {
	testsize.FullOnly(t, "it needs moto, the AWS CLI and boto3")
	moto, err := exec.LookPath("moto_server")
	if err == nil {
		moto, err = filepath.EvalSymlinks(moto)
	}
	if err != nil {
		t.Skip("needs moto_server (conda-forge packages moto=5.1.22 and awscli, in one environment)")
	}
	return filepath.Join(filepath.Dir(moto), name)
}

func TestResponsesEqualTheRecordedOnes(t *testing.T) {
	t.Parallel()
	s := serve(t)
	transport, err := cloud.TLSFiles{CA: s.caFile}.Transport()
	if err != nil {
		t.Fatal(err)
	}
	c := aws.Client{
		Transport: transport, Credentials: aws.Cached(aws.WebIdentity(transport, s.endpoint, roleARN, s.jwtFile)),
		Service: "secretsmanager", Target: "secretsmanager", Region: region, Endpoint: s.endpoint,
	}
	replay(t, false, oneByOne(func(action, input string) string {
		var out json.RawMessage
		if err := c.Call(t.Context(), action, json.RawMessage(input), &out); err != nil {
			t.Log(action, err)
			return failure(aws.Code(err))
		}
		return string(out)
	}))
}

func TestMoto(t *testing.T) {
	python := motoProgram(t, "python")
	env := awsEnvironment(t, harness.StartMoto(t), "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test")
	replay(t, *rewrite, func(requests string) string { return run(t, env, requests, python, "testdata/boto.py") })
}

func TestBoto3(t *testing.T) {
	python, env := motoProgram(t, "python"), serve(t).webIdentity(t)
	replay(t, false, func(requests string) string { return run(t, env, requests, python, "testdata/boto.py") })
}

func TestAWSCLI(t *testing.T) {
	program, s := motoProgram(t, "aws"), serve(t)
	config := file(t, "[default]\ncredential_process = "+harness.Binary(t, harness.Build{})+" aws-api credentials\n")
	env := awsEnvironment(t, s.endpoint, append(s.cli, "AWS_CA_BUNDLE="+s.caFile, "AWS_CONFIG_FILE="+config)...)
	capital, code := regexp.MustCompile(`\B[A-Z]`), regexp.MustCompile(`An error occurred \((\w+)\)`)
	replay(t, false, oneByOne(func(action, input string) string {
		command := exec.Command(program, "secretsmanager", strings.ToLower(capital.ReplaceAllString(action, "-$0")), "--cli-input-json", input)
		var request struct{ SecretBinary []byte }
		if json.Unmarshal([]byte(input), &request) == nil && request.SecretBinary != nil { // version 1 does not decode base64
			command.Args = append(command.Args, "--secret-binary", "fileb://"+file(t, string(request.SecretBinary)))
		}
		command.Env = env
		out, err := command.CombinedOutput()
		if rejected := code.FindSubmatch(out); rejected != nil {
			return failure(string(rejected[1]))
		} else if err != nil {
			t.Fatalf("%s: %v\n%s", action, err, out)
		}
		return string(out)
	}))
	if got := run(t, env, "", program, "secretsmanager", "list-secrets", "--page-size=1", "--query=length(SecretList)"); got != "2\n" {
		t.Errorf("the pages have %s secrets", got)
	}
	if got := run(t, s.webIdentity(t), "", program, "sts", "get-caller-identity"); !strings.Contains(got, "shop") {
		t.Errorf("the caller is %s", got)
	}
}

func TestGoSDKWithItsCache(t *testing.T) {
	program, env := buildSDK(t, "awsclient"), serve(t).webIdentity(t)
	replay(t, false, func(requests string) string { return run(t, env, requests, program) })
	got := strings.Split(run(t, env, `Cached app/db AWSCURRENT
PutSecretValue {"SecretId":"app/db","SecretString":"new"}
Cached app/db AWSCURRENT
Cached app/db AWSPREVIOUS`, program), "\n")
	if got[0] != `"two\r\n"` || got[2] != `"new"` || got[3] != got[0] {
		t.Errorf("the cache returned %q", got)
	}
}

func buildSDK(t *testing.T, name string) string {
	testsize.FullOnly(t, "it downloads and builds the SDK")
	program := filepath.Join(t.TempDir(), name)
	run(t, nil, "", "go", "build", "-C", "sdks", "-o", program, "./"+name)
	return program
}

func file(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func run(t *testing.T, env []string, stdin string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	command := exec.CommandContext(t.Context(), args[0], args[1:]...)
	command.Env, command.Stdin, command.Stderr = env, strings.NewReader(stdin), &stderr
	out, err := command.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", args, err, out, &stderr)
	}
	return string(out)
}
