package aws

import (
	"cmp"
	"context"
	"net/http"
	"path/filepath"
	"strings"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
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
		return Container(cloud.Direct(), address, a.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE")), nil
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
	case cmp.Or(a.Getenv("AWS_PROFILE"), "default") != "default": // the next source would be another identity
		return nil, fault.New(fault.Denied, "AWS_PROFILE is not supported; %s", export)
	}
	home := cmp.Or(a.Getenv("HOME"), a.Getenv("USERPROFILE"), "/")
	shared, err := File(cmp.Or(a.Getenv("AWS_SHARED_CREDENTIALS_FILE"), filepath.Join(home, ".aws", "credentials")))(ctx)
	switch {
	case err == nil || a.Getenv("AWS_SHARED_CREDENTIALS_FILE") != "":
		return Static(shared), err
	case a.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")+a.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != "":
		return a.Named("container")
	case strings.EqualFold(a.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return nil, fault.New(fault.Denied, "no AWS credentials were found; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or %s", export)
	}
	return a.Named("instance")
}
