package aws

import (
	"context"
	"crypto/sha256"
	"encoding/xml"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/aws/smithy-go/aws-http-auth/credentials"
	"github.com/aws/smithy-go/aws-http-auth/sigv4"
	v4 "github.com/aws/smithy-go/aws-http-auth/v4"

	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// IAM and STS use the Query protocol: a form in the request, and XML in the response.

var queryVersions = map[string]string{"iam": "2010-05-08", "sts": "2011-06-15"}

// HasCode reports whether an error is a response of AWS with one of the codes.
func HasCode(err error, codes ...string) bool {
	return slices.Contains(codes, Code(err))
}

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
	keys, err := c.Credentials(ctx)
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

// Query performs an action and decodes the root element into out, which may be nil. It repeats only
// requests that had no effect, until ctx is done.
func (c *Client) Query(ctx context.Context, action string, parameters url.Values, out any) error {
	pauses := backoff.Pauses{First: 200 * time.Millisecond, Max: 2 * time.Second}
	for failures := 1; ; failures++ {
		r, err := c.SignQuery(ctx, action, parameters, nil)
		if err != nil {
			return err
		}
		status, body, err := cloud.Send(c.Transport, r)
		if err != nil {
			return err
		}
		err = decodeQuery(r.URL.Host, action, status, body, out)
		clear(body)
		if !HasCode(err, busyCodes...) || !sleep.For(ctx, pauses.Jittered(failures)) {
			return err
		}
	}
}

var busyCodes = []string{"Throttling", "RequestLimitExceeded", "ConcurrentModification", "EntityTemporarilyUnmodifiable"}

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
		err := cloud.Rejection(host, status, action+": "+root.Error.Code+" "+message)
		if root.Error.Code == "" || slices.Contains(busyCodes, root.Error.Code) {
			err = fault.New(fault.Unavailable, "%s", err)
		}
		return &Error{Code: root.Error.Code, error: err}
	case !valid || root.XMLName.Local != action+"Response" || out != nil && xml.Unmarshal(body, out) != nil:
		return cloud.Malformed(host)
	}
	return nil
}
