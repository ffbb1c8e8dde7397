package aws

import (
	"context"
	"crypto/sha256"
	"encoding/xml"
	"maps"
	"net/http"
	"net/url"
	"strings"

	"github.com/aws/smithy-go/aws-http-auth/credentials"
	"github.com/aws/smithy-go/aws-http-auth/sigv4"
	v4 "github.com/aws/smithy-go/aws-http-auth/v4"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// IAM and STS use the Query protocol: a form in the request, and XML in the response.

var queryVersions = map[string]string{"iam": "2010-05-08", "sts": "2011-06-15"}

// SignQuery returns a request to Endpoint whose signature covers all headers.
func (c *Client) SignQuery(ctx context.Context, action string, parameters url.Values, header http.Header) (*http.Request, error) {
	form := url.Values{"Action": {action}, "Version": {queryVersions[c.Service]}}
	maps.Copy(form, parameters)
	body := form.Encode()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, strings.TrimSuffix(c.Endpoint, "/")+"/", strings.NewReader(body))
	if err != nil {
		return nil, fault.Wrap(err, fault.Unavailable, "the AWS endpoint or region is not valid")
	}
	maps.Copy(r.Header, header)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded; charset=utf-8")
	keys, err := c.Credentials.Get(ctx)
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256([]byte(body))
	return r, sigv4.New(func(o *v4.SignerOptions) { o.HeaderRules = everyHeader{} }).SignRequest(&sigv4.SignRequestInput{
		Request: r, PayloadHash: sum[:], Service: c.Service, Region: c.Region,
		Credentials: credentials.Credentials{AccessKeyID: keys.AccessKeyID, SecretAccessKey: keys.SecretAccessKey, SessionToken: keys.SessionToken},
	})
}

type everyHeader struct{}

func (everyHeader) IsSigned(string) bool { return true }

// Query performs an action that is safe to repeat, and retries it after transient errors. It
// decodes the root element into out, which may be nil.
func (c *Client) Query(ctx context.Context, action string, parameters url.Values, out any) error {
	return cloud.Retry(ctx, func() error { return c.QueryOnce(ctx, action, parameters, out) })
}

// QueryOnce is Query without retries.
func (c *Client) QueryOnce(ctx context.Context, action string, parameters url.Values, out any) error {
	return c.renewing(func() error {
		r, err := c.SignQuery(ctx, action, parameters, nil)
		if err != nil {
			return err
		}
		return sendQuery(c.Transport, r, action, out)
	})
}

func sendQuery(transport http.RoundTripper, r *http.Request, action string, out any) error {
	status, body, err := cloud.Send(transport, r)
	if err != nil {
		return err
	}
	defer clear(body)
	return decodeQuery(r.URL.Host, action, status, body, out)
}

func decodeQuery(host, action string, status int, body []byte, out any) error {
	var root struct {
		XMLName xml.Name
		Error   struct{ Code, Message string }
	}
	// The decoder would skip any text before the first element.
	valid := strings.HasPrefix(strings.TrimSpace(string(body[:min(len(body), 64)])), "<") && xml.Unmarshal(body, &root) == nil
	switch {
	case status != http.StatusOK:
		message, _, _ := strings.Cut(root.Error.Message, "\n") // further lines echo the request
		err := classify(&cloud.Response{Host: host, Status: status}, root.Error.Code, action+": "+root.Error.Code+" "+message)
		if root.Error.Code == "" { // not from AWS
			return fault.New(fault.Unavailable, "%s", err)
		}
		return err
	case !valid || root.XMLName.Local != action+"Response" || out != nil && xml.Unmarshal(body, out) != nil:
		return cloud.Malformed(host)
	}
	return nil
}
