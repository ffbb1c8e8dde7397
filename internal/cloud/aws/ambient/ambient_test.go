package ambient

import (
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
)

// isolate gives a test an environment in which every endpoint is its own. The metadata service
// returns the first segment of the path as the key ID.
func isolate(t *testing.T) (metadata string, account *iamtest.Server) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Aws-Ec2-Metadata-Token-Ttl-Seconds", "60")
		_, _ = fmt.Fprintf(w, `{"Code": "Success", "AccessKeyId": %q, "SecretAccessKey": "s"}`, strings.Split(r.URL.Path, "/")[1])
	}))
	t.Cleanup(server.Close)
	account = iamtest.New(t)
	t.Setenv("HOME", t.TempDir())
	t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", server.URL)
	t.Setenv("AWS_ENDPOINT_URL", account.URL)
	t.Setenv("AWS_ENDPOINT_URL_STS", account.URL)
	return server.URL, account
}

func fileWith(t *testing.T, text string) string {
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

func finds(t *testing.T, want string) {
	t.Helper()
	keys, err := Default("")(t.Context())
	if got := fmt.Sprintln(keys.AccessKeyID, err); !strings.Contains(got, want) || strings.Contains(got, "canary") {
		t.Errorf("got %s, want %s", got, want)
	}
}

const sharedKeys = "[default]\naws_access_key_id = shared\naws_secret_access_key = s\n"

func TestOrderOfSources(t *testing.T) {
	metadata, _ := isolate(t)
	file := fileWith(t, sharedKeys+"[prod]\naws_access_key_id = named\naws_secret_access_key = s\n")
	for _, step := range []struct{ name, value, want string }{ // each takes precedence over those before
		{"AWS_SECRET_ACCESS_KEY", "s", "latest <nil>"},
		{"AWS_EC2_METADATA_DISABLED", "true", "no AWS credentials"},
		{"AWS_CONTAINER_CREDENTIALS_FULL_URI", metadata + "/container", "container <nil>"},
		{"AWS_SHARED_CREDENTIALS_FILE", file, "shared <nil>"},
		{"AWS_DEFAULT_PROFILE", "missing", `cannot use the AWS profile "missing"`},
		{"AWS_PROFILE", "prod", "named <nil>"},
		{"AWS_WEB_IDENTITY_TOKEN_FILE", file, "AWS_ROLE_ARN"},
		{"AWS_ACCESS_KEY_ID", "variable", "variable <nil>"},
	} {
		t.Setenv(step.name, step.value)
		finds(t, step.want)
	}
}

func TestDefaultProfileIsUsedOrRejected(t *testing.T) {
	isolate(t)
	const process = "[default]\ncredential_process = "
	for _, c := range []struct{ credentials, config, want string }{
		{strings.ReplaceAll(sharedKeys, " =", ":"), "", "shared <nil>"},
		{"\ufeff" + sharedKeys, "", "shared <nil>"},
		{"", sharedKeys, "shared <nil>"},
		{sharedKeys, process + "false", "shared <nil>"},
		{"", process + "cat " + fileWith(t, `{"Version": 1, "AccessKeyId": "printed", "SecretAccessKey": "s"}`), "printed <nil>"},
		{"", process + "echo canary", "credential_process of the AWS profile failed"},
		{"", process + "false aws-api credentials", "Conclave's own AWS API"},
		{"", "[default]\nsso_role_name = a", "sso_start_url"},
		{"[default]\naws_access_key_id = shared", "", "needs aws_access_key_id and aws_secret_access_key"},
		{strings.Join(strings.Split(sharedKeys, ""), "\x00") + "\x00", "", "UTF-16"},
		{strings.ReplaceAll(sharedKeys, "default", "other"), "[default]\nregion = eu-west-1\n# role_arn = a", "latest <nil>"},
	} {
		home := t.TempDir()
		if err := os.CopyFS(home, fstest.MapFS{".aws/credentials": {Data: []byte(c.credentials)}, ".aws/config": {Data: []byte(c.config)}}); err != nil {
			t.Fatal(err)
		}
		t.Setenv("HOME", home)
		finds(t, c.want)
	}
}

func TestRolesWithASessionNameAndACABundle(t *testing.T) {
	_, account := isolate(t)
	account.Set(iamtest.Behavior{Trusts: func(token string) bool { return token == "jwt" }})
	server, role := httptest.NewTLSServer(account), account.Add("role", "/", "app")
	t.Cleanup(server.Close)
	t.Setenv("AWS_ENDPOINT_URL_STS", server.URL)
	t.Setenv("AWS_CA_BUNDLE", fileWith(t, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))))
	assumes := func(want string) {
		t.Helper()
		if self, err := aws.NewSTS(account, aws.Cached(Default("")), account.URL, "").Caller(t.Context()); err != nil || self.Rest != want {
			t.Errorf("got %v, %v, want %s", self, err, want)
		}
	}
	t.Setenv("AWS_CONFIG_FILE", fileWith(t, "[default]\nrole_session_name = profile\nsource_profile = admin\nrole_arn = "+role+
		"\n[profile admin]\naws_access_key_id = "+account.Admin.AccessKeyID+"\naws_secret_access_key = "+account.Admin.SecretAccessKey))
	assumes("/app/profile")
	t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", fileWith(t, "jwt\n"))
	t.Setenv("AWS_ROLE_ARN", role)
	t.Setenv("AWS_ROLE_SESSION_NAME", "pod")
	assumes("/app/pod")
}

// The token went to any host without TLS.
func TestContainerEndpoints(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]bool{"http://keys.invalid/": false, "https://keys.invalid/": true, "http://127.0.0.1:1/?id=1": true} {
		for _, variable := range []string{"", "AWS_CONTAINER_AUTHORIZATION_TOKEN", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"} {
			p := Process{Getenv: func(name string) string { return map[string]string{variable: "x"}[name] }}
			if allowed := !p.exposesToken(address); allowed != (want || variable == "") {
				t.Errorf("%s with %q: allowed is %v", address, variable, allowed)
			}
		}
	}
}

// Some credentials endpoints provide their token in a variable instead of a file.
func TestContainerAuthorization(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprintf(w, `{"AccessKeyId": "[%s]", "SecretAccessKey": "s"}`, r.Header.Get("Authorization"))
	}))
	t.Cleanup(server.Close)
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("from file\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct{ token, file, want string }{
		{"", "", "[]"},
		{"from variable", "", "[from variable]"},
		{"from variable", file, "[from file]"},
		{"two\nlines", "", "invalid newline"},
	} {
		env := map[string]string{
			"AWS_CONTAINER_CREDENTIALS_FULL_URI":     server.URL,
			"AWS_CONTAINER_AUTHORIZATION_TOKEN":      c.token,
			"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": c.file,
		}
		keys, err := Process{Getenv: func(name string) string { return env[name] }}.Container(t.Context())
		if got := fmt.Sprintln(keys.AccessKeyID, err); !strings.Contains(got, c.want) {
			t.Errorf("%q: %s", c, got)
		}
	}
}
