package aws

import (
	"cmp"
	"context"
	"net/http"
	"net/url"

	"github.com/conclave-secrets/conclave/internal/cloud"
)

// ServerIDHeader names the cluster for which a client has signed a login.
const ServerIDHeader = "X-Vault-Aws-Iam-Server-Id"

// STS is a client of the Security Token Service.
type STS struct{ Client }

// NewSTS returns a client. Without an endpoint it uses that of the region, or else the global one.
func NewSTS(transport http.RoundTripper, keys Source, endpoint, region string) *STS {
	return &STS{Client{Transport: transport, Credentials: keys, Service: "sts", Region: cmp.Or(region, "us-east-1"), Endpoint: cmp.Or(endpoint, STSEndpoint(region))}}
}

// STSEndpoint returns the public endpoint of a region, or the global one for "".
func STSEndpoint(region string) string {
	if region == "" {
		return "https://sts.amazonaws.com"
	}
	return Endpoint("sts", region)
}

// Principal is an IAM user, a role or a session, with its unique ID.
type Principal struct {
	ARN
	ID string
}

// callerResponse has lists, so that a repeated element is noticed.
type callerResponse struct {
	ARNs     []string `xml:"GetCallerIdentityResult>Arn"`
	IDs      []string `xml:"GetCallerIdentityResult>UserId"`
	Accounts []string `xml:"GetCallerIdentityResult>Account"`
}

func (r *callerResponse) principal() (Principal, error) {
	if len(r.ARNs) == 1 && len(r.IDs) == 1 && len(r.Accounts) == 1 {
		if arn, ok := ParseARN(r.ARNs[0]); ok && arn.Account == r.Accounts[0] && r.IDs[0] != "" {
			return Principal{arn, r.IDs[0]}, nil
		}
	}
	return Principal{}, cloud.Malformed("AWS STS")
}

// Caller returns whose credentials the client has. It needs no permission.
func (c *STS) Caller(ctx context.Context) (Principal, error) {
	var out callerResponse
	if err := c.Query(ctx, "GetCallerIdentity", nil, &out); err != nil {
		return Principal{}, err
	}
	return out.principal()
}

// DecodeCaller reads the response to a GetCallerIdentity request that somebody else has signed.
func DecodeCaller(status int, body []byte) (Principal, error) {
	var out callerResponse
	if err := decodeQuery("AWS STS", "GetCallerIdentity", status, body, &out); err != nil {
		return Principal{}, err
	}
	return out.principal()
}

// RoleSession is an assumed role.
type RoleSession struct {
	ARN  string   `xml:"AssumeRoleResult>AssumedRoleUser>Arn"`
	Keys Expiring `xml:"AssumeRoleResult>Credentials"`
}

// AssumeRole starts a session.
func (c *STS) AssumeRole(ctx context.Context, parameters url.Values) (*RoleSession, error) {
	out := new(RoleSession)
	err := c.Query(ctx, "AssumeRole", parameters, out)
	if err == nil && (!out.Keys.complete() || out.Keys.Expiration.IsZero()) {
		err = cloud.Malformed("AWS STS")
	}
	return out, err
}
