package aws

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// The link-local addresses at which AWS serves the credentials of machines and ECS tasks.
const (
	instanceMetadata  = "http://169.254.169.254"
	containerMetadata = "http://169.254.170.2"
)

// Ambient finds the credentials that AWS gives a process. Never use it for settings from the API.
type Ambient struct {
	// Transport and Region are for STS.
	Transport http.RoundTripper
	Region    string
	Getenv    func(string) string
}

// Named returns the source "environment", "instance", "web_identity" or "container".
func (a Ambient) Named(name string) (Source, error) {
	switch name {
	case "environment":
		return Environment(a.Getenv), nil
	case "instance":
		return Instance(cloud.Direct(), strings.TrimSuffix(cmp.Or(a.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"), instanceMetadata), "/")), nil
	case "web_identity":
		role, tokenFile := a.Getenv("AWS_ROLE_ARN"), a.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE")
		if role == "" || tokenFile == "" {
			return nil, fault.New(fault.Denied, "AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE are not set")
		}
		endpoint := cmp.Or(a.Getenv("AWS_ENDPOINT_URL_STS"), STSEndpoint(a.Region))
		if err := cloud.CheckURL(endpoint); err != nil {
			return nil, fault.New(fault.Denied, "AWS_ENDPOINT_URL_STS %v", err)
		}
		return WebIdentity(a.Transport, endpoint, role, tokenFile), nil
	case "container":
		address := a.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")
		if path := a.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"); strings.HasPrefix(path, "/") {
			address = containerMetadata + path
		}
		if address == "" {
			return nil, fault.New(fault.Denied, "neither AWS_CONTAINER_CREDENTIALS_FULL_URI nor AWS_CONTAINER_CREDENTIALS_RELATIVE_URI is set")
		}
		return Container(cloud.Direct(), address, a.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN"), a.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")), nil
	}
	return nil, fault.New(fault.Invalid, "unknown source of AWS credentials")
}

// First returns the first source that is set up, in the order of AWS's SDKs.
func (a Ambient) First(ctx context.Context) (Source, error) {
	const export = `run 'eval "$(aws configure export-credentials --format env)"'`
	switch {
	case a.Getenv("AWS_ACCESS_KEY_ID") != "":
		return a.Named("environment")
	case a.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		return a.Named("web_identity")
	}
	switch file, err := a.profileFile(); {
	case err != nil:
		return nil, fault.New(fault.Denied, "%v; %s", err, export)
	case file != "":
		shared, err := File(file)(ctx)
		return Static(shared), err
	case a.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")+a.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != "":
		return a.Named("container")
	case strings.EqualFold(a.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return nil, fault.New(fault.Denied, "no AWS credentials were found; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or %s", export)
	}
	return a.Named("instance")
}

// profileFile returns the file with the keys of the default profile, or "". A profile that cannot
// be used is an error, because the next source would be another identity.
func (a Ambient) profileFile() (found string, _ error) {
	for _, name := range []string{"AWS_PROFILE", "AWS_DEFAULT_PROFILE"} {
		if cmp.Or(a.Getenv(name), "default") != "default" {
			return "", fmt.Errorf("%s is not supported", name)
		}
	}
	directory := filepath.Join(cmp.Or(a.Getenv("HOME"), a.Getenv("USERPROFILE"), "/"), ".aws")
	named := a.Getenv("AWS_SHARED_CREDENTIALS_FILE")
	for _, file := range []string{
		cmp.Or(named, filepath.Join(directory, "credentials")),
		cmp.Or(a.Getenv("AWS_CONFIG_FILE"), filepath.Join(directory, "config")),
	} {
		if _, err := os.Stat(file); err != nil { // a service often cannot enter its home directory
			continue
		}
		text, err := textfile.Read(file)
		if err != nil {
			return "", err
		}
		profile := defaultProfile(string(text))
		if found == "" && profile["aws_access_key_id"]+profile["aws_secret_access_key"] != "" {
			found = file
		}
		for _, setting := range []string{"role_arn", "sso_role_name", "credential_process", "login_session"} {
			// Only a role takes precedence over keys in all of AWS's SDKs.
			if profile[setting] != "" && (found == "" || setting == "role_arn") {
				return "", fmt.Errorf("the profile [default] in %s has %s, which is not supported", file, setting)
			}
		}
	}
	return cmp.Or(found, named), nil
}
