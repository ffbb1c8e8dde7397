package ambient

import (
	"cmp"
	"context"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/smithy-go/logging"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// Default returns the first source that is set up, in the order of AWS's SDKs. A source that fails
// is an error, because the next one would be another identity. The region is a default for STS.
func Default(region string) aws.Issuer {
	return func(ctx context.Context) (_ aws.Expiring, err error) {
		p := Process{Getenv: os.Getenv, Region: cmp.Or(os.Getenv("AWS_REGION"), region)}
		if p.Getenv("AWS_ACCESS_KEY_ID") != "" {
			return p.Environment(ctx)
		}
		if p.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "" {
			if p.Transport, err = (cloud.TLSFiles{CA: p.Getenv("AWS_CA_BUNDLE")}).Transport(); err != nil {
				return aws.Expiring{}, err
			}
			return p.WebIdentity(ctx)
		}
		switch profile, err := p.findProfile(); {
		case err != nil:
			return aws.Expiring{}, denied("cannot read the AWS profile: %v", err)
		case profile != nil:
			return profile(ctx)
		case p.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")+p.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != "":
			return p.Container(ctx)
		case strings.EqualFold(p.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
			return aws.Expiring{}, denied("no AWS credentials were found; set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
		}
		return p.Instance(ctx)
	}
}

// files returns the credentials file and the configuration file.
func (p Process) files() []string {
	directory := filepath.Join(cmp.Or(p.Getenv("HOME"), p.Getenv("USERPROFILE"), "/"), ".aws")
	return []string{
		cmp.Or(p.Getenv("AWS_SHARED_CREDENTIALS_FILE"), filepath.Join(directory, "credentials")),
		cmp.Or(p.Getenv("AWS_CONFIG_FILE"), filepath.Join(directory, "config")),
	}
}

func (p Process) profileName() string {
	return cmp.Or(p.Getenv("AWS_PROFILE"), p.Getenv("AWS_DEFAULT_PROFILE"), "default")
}

// findProfile returns nil if no profile has credentials. AWS's library would skip a default profile
// that it cannot read, and continue with the identity of the machine.
func (p Process) findProfile() (aws.Issuer, error) {
	if p.profileName() != "default" {
		return p.profile, nil
	}
	var withKeys string
	for _, file := range p.files() {
		if _, err := os.Stat(file); err != nil { // a service often cannot enter its home directory
			continue
		}
		text, err := textfile.Read(file)
		if err != nil {
			return nil, err
		}
		settings := defaultProfile(string(text))
		if settings["aws_access_key_id"]+settings["aws_secret_access_key"] != "" {
			withKeys = cmp.Or(withKeys, file)
		}
		// Only a role takes precedence over keys.
		if settings["role_arn"] != "" || withKeys == "" && settings["sso_role_name"]+settings["credential_process"]+settings["login_session"] != "" {
			return p.profile, nil
		}
	}
	if file := cmp.Or(withKeys, p.Getenv("AWS_SHARED_CREDENTIALS_FILE")); file != "" {
		return File(file), nil
	}
	return nil, nil
}

func (p Process) profile(ctx context.Context) (aws.Expiring, error) {
	ours, err := cloud.TLSFiles{}.Transport()
	if err != nil {
		return aws.Expiring{}, err
	}
	// The library applies ca_bundle only to its own type of client. The proxy function keeps
	// metadata requests away from proxies, and guards tests.
	client := awshttp.NewBuildableClient().WithTransportOptions(func(t *http.Transport) { t.Proxy, t.DisableKeepAlives = ours.Proxy, true })
	files := p.files()
	loaded, err := config.LoadDefaultConfig(ctx,
		config.WithHTTPClient(client), config.WithEndpointCredentialOptions(p.containerOptions), config.WithRetryer(retryer),
		config.WithSharedConfigProfile(p.profileName()), config.WithSharedCredentialsFiles(files[:1]), config.WithSharedConfigFiles(files[1:]),
		config.WithDefaultRegion(cmp.Or(p.Region, "us-east-1")), config.WithLogger(logging.Nop{}))
	if err != nil {
		return aws.Expiring{}, denied("cannot use the AWS profile %q: %s", p.profileName(), cloud.Excerpt(err.Error()))
	}
	for _, source := range loaded.ConfigSources {
		// That command would need AWS credentials to authenticate, and start itself forever.
		if shared, ok := source.(config.SharedConfig); ok && strings.Contains(shared.CredentialProcess, "aws-api credentials") {
			return aws.Expiring{}, denied("the AWS profile %q is for Conclave's own AWS API; set AWS_PROFILE to a profile for AWS", p.profileName())
		}
	}
	return retrieve(ctx, loaded.Credentials)
}
