// Package aws is a small client for the JSON APIs of AWS, with the sources of its credentials.
package aws

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/aws/smithy-go/aws-http-auth/credentials"
	"github.com/aws/smithy-go/aws-http-auth/sigv4"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Client calls one service in one region.
type Client struct {
	Transport   http.RoundTripper
	Credentials Source
	// Service is the signing name, such as "kms", and Target the prefix of its actions, such as
	// "TrentService".
	Service, Target string
	Region          string
	// Endpoint replaces the public endpoint.
	Endpoint string
}

// maxResponse has room for a page of the largest descriptions and tags with every character
// escaped.
const maxResponse = 10 << 20

// Call performs an action. It wipes the encoded request and response.
func (c *Client) Call(ctx context.Context, action string, in, out any) error {
	return c.renewing(func() error { return c.call(ctx, action, in, out) })
}

func (c *Client) call(ctx context.Context, action string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	defer clear(body)
	response, err := c.Post(ctx, http.Header{"Content-Type": {"application/x-amz-json-1.1"}, "X-Amz-Target": {c.Target + "." + action}}, body)
	if err != nil {
		return err
	}
	defer clear(response.Body)
	switch {
	case response.Status != http.StatusOK:
		return rejection(response)
	case out == nil && len(response.Body) == 0:
	case json.Unmarshal(response.Body, cmp.Or(out, any(new(struct{})))) != nil:
		return cloud.Malformed(response.Host)
	}
	return nil
}

// Post signs a request and sends it.
func (c *Client) Post(ctx context.Context, header http.Header, body []byte) (*cloud.Response, error) {
	keys, err := c.Credentials.Get(ctx)
	if err != nil {
		return nil, err
	}
	address := strings.TrimSuffix(cmp.Or(c.Endpoint, Endpoint(c.Service, c.Region)), "/") + "/"
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		return nil, fault.Wrap(err, fault.Unavailable, "the AWS endpoint or region is not valid")
	}
	r.Header = header.Clone()
	sum := sha256.Sum256(body)
	err = sigv4.New().SignRequest(&sigv4.SignRequestInput{
		Request: r, PayloadHash: sum[:], Service: c.Service, Region: c.Region,
		Credentials: credentials.Credentials{AccessKeyID: keys.AccessKeyID, SecretAccessKey: keys.SecretAccessKey, SessionToken: keys.SessionToken},
	})
	if err != nil {
		return nil, err
	}
	return cloud.Do(c.Transport, r, maxResponse)
}

func rejection(response *cloud.Response) error {
	var e struct {
		Type    string `json:"__type"`
		Message string
	}
	_ = json.Unmarshal(response.Body, &e) // a proxy sends HTML
	code := e.Type[strings.LastIndexByte(e.Type, '#')+1:]
	return classify(response, code, code+" "+e.Message)
}
