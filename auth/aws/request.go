package aws

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	maxLogin = 32 << 10
	// validity is how long AWS accepts a signature.
	validity = 15 * time.Minute
)

// knownHeaders are those that AWS's SDKs and Vault's clients send.
var knownHeaders = []string{
	"Amz-Sdk-Invocation-Id", "Amz-Sdk-Request", "Authorization", "Content-Length", "Content-Type", "Host", "User-Agent",
	"X-Amz-Content-Sha256", "X-Amz-Date", "X-Amz-Security-Token", "X-Amz-User-Agent", "X-Amzn-Trace-Id", aws.ServerIDHeader,
}

var (
	bodies        = []string{"Action=GetCallerIdentity&Version=2011-06-15", "Version=2011-06-15&Action=GetCallerIdentity"}
	formType      = lazyregexp.New(`(?i)^application/x-www-form-urlencoded(; ?charset=utf-8)?$`)
	authorization = lazyregexp.New(`^AWS4-HMAC-SHA256 Credential=(\w+)/\d{8}/([a-z0-9-]+)/sts/aws4_request, ?SignedHeaders=([a-z0-9;-]+), ?Signature=[0-9a-f]{64}$`)
)

// signedRequest is a login that is safe to send to STS.
type signedRequest struct {
	// endpoint is from the configuration. Host is the name of STS that the client has signed.
	endpoint, host string
	header         http.Header
	body           string
	accessKeyID    string
	expires        time.Time
}

// parseRequest accepts nothing but GetCallerIdentity for this server. Other actions can echo text
// of the caller's choice, which could pass for an identity.
func parseRequest(c *config, in *conclavev1.AWSAuthLoginRequest, now time.Time) (*signedRequest, error) {
	if len(in.IamRequestUrl)+len(in.IamRequestBody)+len(in.IamRequestHeaders) > maxLogin {
		return nil, invalid("the signed request exceeds %d KiB", maxLogin>>10)
	}
	r := &signedRequest{body: unbase64(in.IamRequestBody)}
	if in.IamHttpRequestMethod != http.MethodPost || !slices.Contains(bodies, r.body) {
		return nil, invalid("iam_http_request_method must be POST, and iam_request_body must be %s in Base64; EC2 logins are not supported", bodies[0])
	}
	var err error
	if r.header, err = parseHeaders(c, in.IamRequestHeaders); err != nil {
		return nil, err
	}
	signature := authorization.FindStringSubmatch(r.header.Get("Authorization"))
	signedAt, err := time.Parse("20060102T150405Z", r.header.Get("X-Amz-Date"))
	switch {
	case signature == nil || err != nil || !aws.IsRegion(signature[2]) || !formType.MatchString(r.header.Get("Content-Type")):
		return nil, invalid("the request must be a form with the header X-Amz-Date and a Signature Version 4 for STS")
	case r.header.Get(aws.ServerIDHeader) != c.IamServerIdHeaderValue,
		!slices.Contains(strings.Split(signature[3], ";"), strings.ToLower(aws.ServerIDHeader)):
		return nil, rejected("the signature must cover the header X-Vault-AWS-IAM-Server-ID with the server ID of this cluster; specify header_value")
	case now.Sub(signedAt).Abs() > validity:
		return nil, rejected("the request was not signed within the last 15 minutes; check the client's clock")
	}
	r.accessKeyID, r.expires = signature[1], signedAt.Add(validity)
	return r, r.route(c, unbase64(in.IamRequestUrl), signature[2])
}

// unbase64 returns "" for invalid input.
func unbase64(text string) string {
	decoded, err := base64.StdEncoding.DecodeString(text)
	if err != nil {
		return ""
	}
	return string(decoded)
}

func parseHeaders(c *config, text string) (http.Header, error) {
	fields, err := engine.Object([]byte(cmp.Or(unbase64(text), text)))
	if err != nil {
		return nil, invalid("iam_request_headers must be a JSON object in Base64")
	}
	header := http.Header{}
	for name, field := range fields {
		is := func(allowed string) bool { return engine.EqualASCII(allowed, name) }
		if !slices.ContainsFunc(knownHeaders, is) && !slices.ContainsFunc(c.AllowedStsHeaderValues, is) {
			return nil, invalid("the request has a header that is not in allowed_sts_header_values; always allowed: %s", strings.Join(knownHeaders, ", "))
		}
		value, ok := singleValue(field)
		if !ok || header.Values(name) != nil || !httpguts.ValidHeaderFieldValue(value) {
			return nil, invalid("the header %s must have exactly one valid value", name)
		}
		header.Set(name, value)
	}
	return header, nil
}

// singleValue reads a string or a number, which can be the only item of a list.
func singleValue(field json.RawMessage) (value string, ok bool) {
	var items []json.RawMessage
	if json.Unmarshal(field, &items) == nil && len(items) == 1 {
		field = items[0]
	}
	if json.Unmarshal(field, &value) == nil {
		return value, true
	}
	return string(field), json.Unmarshal(field, new(uint64)) == nil
}

// route decides where the request goes. The client's URL only supplies the Host header, which its
// signature covers.
func (r *signedRequest) route(c *config, address, region string) error {
	u, err := url.Parse(address)
	if err != nil || u.User != nil || u.Path != "" && u.Path != "/" || strings.ContainsAny(address, "?#") {
		return invalid("iam_request_url must be the URL of STS in Base64, without a path or a query")
	}
	r.endpoint, r.host = cmp.Or(c.StsEndpoint, aws.STSEndpoint(c.StsRegion)), u.Host
	origin := u.Scheme + "://" + u.Host
	public := origin == aws.STSEndpoint("") || origin == aws.STSEndpoint(region)
	switch want := cmp.Or(c.StsRegion, "us-east-1"); {
	case !public && origin != strings.TrimSuffix(r.endpoint, "/"):
		return invalid("iam_request_url must be a public endpoint of STS for the region of the signature, or the configured sts_endpoint")
	case public && c.UseStsRegionFromClient:
		r.endpoint = origin
	case region != want && (c.StsEndpoint == "" || c.StsRegion != ""):
		return rejected("the request must be signed for the region %s; specify region=%[1]s", want)
	case c.StsEndpoint == "" && want == "us-east-1": // it has a global and a regional name
		r.endpoint = origin
	}
	return nil
}

// send returns who has signed the request. The caller is not authenticated yet, so details of a
// failure go only to the log.
func (r *signedRequest) send(ctx context.Context, transport http.RoundTripper) (caller aws.Principal, err error) {
	retrying, cancel := context.WithTimeout(ctx, 3*time.Second) // anonymous callers must not pile up
	defer cancel()
	err = cloud.Retry(retrying, func() error {
		request, err := http.NewRequestWithContext(ctx, http.MethodPost, r.endpoint, strings.NewReader(r.body))
		if err != nil {
			return err
		}
		request.Host, request.Header = r.host, r.header
		status, body, err := cloud.Send(transport, request)
		if err == nil {
			caller, err = aws.DecodeCaller(status, body)
		}
		return err
	})
	switch {
	case fault.Is(err, fault.Denied):
		return caller, fault.Wrap(err, fault.Unauthenticated, "AWS STS rejected the signed request (%s); check the client's credentials", cloud.Excerpt(aws.Code(err)))
	case err != nil:
		return caller, fault.Wrap(err, fault.Unavailable, "AWS STS cannot verify the login now; the server log has the cause")
	}
	return caller, nil
}
