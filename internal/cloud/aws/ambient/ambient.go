// Package ambient finds the credentials that AWS gives a process, with AWS's libraries. They read
// files and run commands, so never use it for settings from the API.
package ambient

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	sdk "github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials/ec2rolecreds"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/feature/ec2/imds"
	"github.com/aws/aws-sdk-go-v2/service/sts"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Process describes the environment of a process.
type Process struct {
	// Transport and Region are for STS.
	Transport *http.Transport
	Region    string
	Getenv    func(string) string
}

func denied(format string, args ...any) error { return fault.New(fault.Denied, format, args...) }

func complete(c aws.Credentials, otherwise string) (aws.Expiring, error) {
	if c.AccessKeyID == "" || c.SecretAccessKey == "" {
		return aws.Expiring{}, denied("%s", otherwise)
	}
	return aws.Expiring{Credentials: c}, nil
}

// Environment reads the standard variables.
func (p Process) Environment(context.Context) (aws.Expiring, error) {
	c := aws.Credentials{AccessKeyID: p.Getenv("AWS_ACCESS_KEY_ID"), SecretAccessKey: p.Getenv("AWS_SECRET_ACCESS_KEY"), SessionToken: p.Getenv("AWS_SESSION_TOKEN")}
	return complete(c, "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY are not set")
}

// Instance returns the role of the machine, through IMDSv2 only.
func (p Process) Instance(ctx context.Context) (aws.Expiring, error) {
	client := imds.New(imds.Options{
		HTTPClient: cloud.Client(cloud.Direct()), Endpoint: p.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"),
		ClientEnableState: imds.ClientEnabled, EnableFallback: sdk.FalseTernary,
	})
	return retrieve(ctx, ec2rolecreds.New(func(o *ec2rolecreds.Options) { o.Client = client }))
}

// tokenFile is read for each request, without the white space that AWS's libraries would send.
type tokenFile string

func (f tokenFile) GetToken() (string, error) { return cloud.ReadToken(string(f)) }

func (f tokenFile) GetIdentityToken() ([]byte, error) {
	token, err := f.GetToken()
	return []byte(token), err
}

// WebIdentity assumes a role with a token file, as on EKS.
func (p Process) WebIdentity(ctx context.Context) (aws.Expiring, error) {
	role, file := p.Getenv("AWS_ROLE_ARN"), p.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE")
	if role == "" || file == "" {
		return aws.Expiring{}, denied("AWS_ROLE_ARN and AWS_WEB_IDENTITY_TOKEN_FILE are not set")
	}
	endpoint := cmp.Or(p.Getenv("AWS_ENDPOINT_URL_STS"), aws.STSEndpoint(p.Region))
	if err := cloud.CheckURL(endpoint); err != nil {
		return aws.Expiring{}, denied("AWS_ENDPOINT_URL_STS %v", err)
	}
	client := sts.New(sts.Options{HTTPClient: cloud.Client(p.Transport), BaseEndpoint: &endpoint, Region: cmp.Or(p.Region, "us-east-1"), Retryer: retryer()})
	return retrieve(ctx, stscreds.NewWebIdentityRoleProvider(client, role, tokenFile(file), func(o *stscreds.WebIdentityRoleOptions) {
		o.RoleSessionName, o.Duration = cmp.Or(p.Getenv("AWS_ROLE_SESSION_NAME"), "conclave"), 15*time.Minute
	}))
}

// Container asks the credentials endpoint of ECS or EKS Pod Identity.
func (p Process) Container(ctx context.Context) (aws.Expiring, error) {
	address := p.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI")
	if path := p.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI"); strings.HasPrefix(path, "/") {
		address = "http://" + containerHosts[0] + path
	}
	switch {
	case address == "":
		return aws.Expiring{}, denied("neither AWS_CONTAINER_CREDENTIALS_FULL_URI nor AWS_CONTAINER_CREDENTIALS_RELATIVE_URI is set")
	case p.exposesToken(address):
		return aws.Expiring{}, denied("AWS_CONTAINER_CREDENTIALS_FULL_URI must use https to receive an authorization token, unless its host is a loopback address or that of ECS or EKS")
	}
	return retrieve(ctx, endpointcreds.New(address, p.containerOptions))
}

var containerHosts = []string{"169.254.170.2", "169.254.170.23", "fd00:ec2::23"}

// exposesToken reports whether a request would send a token to a remote host without TLS.
func (p Process) exposesToken(address string) bool {
	var o endpointcreds.Options
	p.containerOptions(&o)
	return (o.AuthorizationToken != "" || o.AuthorizationTokenProvider != nil) && !isContainerEndpoint(address)
}

func isContainerEndpoint(address string) bool {
	u, err := url.Parse(address)
	return err == nil && (cloud.CheckURL(u.Scheme+"://"+u.Host) == nil || slices.Contains(containerHosts, u.Hostname()))
}

func (p Process) containerOptions(o *endpointcreds.Options) {
	o.HTTPClient, o.Retryer = cloud.Client(cloud.Direct()), retryer()
	o.AuthorizationToken = strings.TrimSpace(p.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN"))
	if file := p.Getenv("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"); file != "" {
		o.AuthorizationTokenProvider = tokenFile(file)
	}
}

// retryer has pauses that fit the deadline of a login.
func retryer() sdk.Retryer {
	return retry.AddWithErrorCodes(retry.AddWithMaxBackoffDelay(retry.NewStandard(), 2*cloud.ThrottlePause), "IDPCommunicationError")
}

func retrieve(ctx context.Context, provider sdk.CredentialsProvider) (aws.Expiring, error) {
	c, err := provider.Retrieve(ctx)
	if _, ok := errors.AsType[*processcreds.ProviderError](err); ok { // it can quote the output
		return aws.Expiring{}, denied("the credential_process of the AWS profile failed, or printed no valid credentials; run it to see why")
	}
	if err != nil {
		kind := fault.Denied
		if retryer().IsErrorRetryable(err) || errors.Is(err, context.DeadlineExceeded) {
			kind = fault.Unavailable
		}
		return aws.Expiring{}, fault.New(kind, "cannot get AWS credentials: %s", cloud.Excerpt(err.Error()))
	}
	keys, err := complete(aws.Credentials{AccessKeyID: c.AccessKeyID, SecretAccessKey: c.SecretAccessKey, SessionToken: c.SessionToken},
		"the source of the AWS credentials returned none; check its address")
	keys.Expiration = c.Expires
	return keys, err
}
