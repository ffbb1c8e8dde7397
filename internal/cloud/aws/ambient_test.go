package aws

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"
)

func TestFirstAmbientSource(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprintf(w, `{"AccessKeyId": %q, "SecretAccessKey": "s"}`, strings.Split(r.URL.Path, "/")[1])
	}))
	t.Cleanup(server.Close)
	file := filepath.Join(t.TempDir(), "credentials")
	if err := os.WriteFile(file, []byte("[default]\naws_access_key_id = shared\naws_secret_access_key = s\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	env := map[string]string{"HOME": t.TempDir(), "AWS_SECRET_ACCESS_KEY": "s"}
	for _, step := range []struct{ name, value, want string }{ // each takes precedence over those before
		{"AWS_EC2_METADATA_SERVICE_ENDPOINT", server.URL + "/instance", "instance <nil>"},
		{"AWS_EC2_METADATA_DISABLED", "true", "no AWS credentials"},
		{"AWS_CONTAINER_CREDENTIALS_FULL_URI", server.URL + "/container", "container <nil>"},
		{"AWS_SHARED_CREDENTIALS_FILE", file, "shared <nil>"},
		{"AWS_DEFAULT_PROFILE", "other", "AWS_DEFAULT_PROFILE is not supported"},
		{"AWS_PROFILE", "other", "AWS_PROFILE is not supported"},
		{"AWS_WEB_IDENTITY_TOKEN_FILE", file, "AWS_ROLE_ARN"},
		{"AWS_ACCESS_KEY_ID", "variable", "variable <nil>"},
	} {
		env[step.name] = step.value
		var keys Credentials
		source, err := Ambient{Getenv: func(name string) string { return env[name] }}.First(t.Context())
		if err == nil {
			keys, err = source(t.Context())
		}
		if got := fmt.Sprintln(keys.AccessKeyID, err); !strings.Contains(got, step.want) {
			t.Errorf("with %s: %s", step.name, got)
		}
	}
}

func TestDefaultProfileIsUsedOrRejected(t *testing.T) {
	t.Parallel()
	const keys, nextSource = "[default]\naws_access_key_id = shared\naws_secret_access_key = s\n", "no AWS credentials"
	for _, c := range []struct{ credentials, config, want string }{
		{strings.ReplaceAll(keys, " =", ":"), "", "shared <nil>"},
		{"", keys, "shared <nil>"},
		{keys, "[default]\ncredential_process = helper", "shared <nil>"},
		{keys, "[default]\nrole_arn = arn:aws:iam::123456789012:role/a\nsource_profile = default", "has role_arn"},
		{"[default]\ncredential_process = helper", "", "has credential_process"},
		{"", "[default]\nsso_role_name = a", "has sso_role_name"},
		{"[default]\naws_access_key_id = shared", "", "needs aws_access_key_id and aws_secret_access_key"},
		{strings.Join(strings.Split(keys, ""), "\x00") + "\x00", "", "UTF-16"},
		{strings.ReplaceAll(keys, "default", "other"), "[default]\nregion = eu-west-1\n# role_arn = a", nextSource},
	} {
		env := map[string]string{"HOME": t.TempDir(), "AWS_EC2_METADATA_DISABLED": "true"}
		files := fstest.MapFS{".aws/credentials": {Data: []byte(c.credentials)}, ".aws/config": {Data: []byte(c.config)}}
		if err := os.CopyFS(env["HOME"], files); err != nil {
			t.Fatal(err)
		}
		var found Credentials
		source, err := Ambient{Getenv: func(name string) string { return env[name] }}.First(t.Context())
		if err == nil {
			found, err = source(t.Context())
		}
		if got := fmt.Sprintln(found.AccessKeyID, err); !strings.Contains(got, c.want) {
			t.Errorf("%q: %s", c, got)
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
		{"two\nlines", "", "AWS_CONTAINER_AUTHORIZATION_TOKEN must"},
	} {
		env := map[string]string{
			"AWS_CONTAINER_CREDENTIALS_FULL_URI":     server.URL,
			"AWS_CONTAINER_AUTHORIZATION_TOKEN":      c.token,
			"AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": c.file,
		}
		source, err := Ambient{Getenv: func(name string) string { return env[name] }}.Named("container")
		if err != nil {
			t.Fatal(err)
		}
		keys, err := source(t.Context())
		if got := fmt.Sprintln(keys.AccessKeyID, err); !strings.Contains(got, c.want) {
			t.Errorf("%q: %s", c, got)
		}
	}
}
