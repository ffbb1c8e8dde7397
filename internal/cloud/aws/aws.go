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

// Endpoint returns the public endpoint of a service.
func Endpoint(service, region string) string {
	domain := "amazonaws.com"
	if strings.HasPrefix(region, "cn-") {
		domain += ".cn"
	}
	return "https://" + service + "." + region + "." + domain
}

// Error is an error response of a service. It wraps a fault.
type Error struct {
	// Code is the name of the exception, such as "NotFoundException".
	Code string
	error
}

func (e *Error) Unwrap() error { return e.error }

// Call performs an action. It wipes the encoded request and response.
func (c *Client) Call(ctx context.Context, action string, in, out any) error {
	keys, err := c.Credentials(ctx)
	if err != nil {
		return err
	}
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	defer clear(body)
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, strings.TrimSuffix(cmp.Or(c.Endpoint, Endpoint(c.Service, c.Region)), "/")+"/", bytes.NewReader(body))
	if err != nil {
		return fault.Wrap(err, fault.Unavailable, "the AWS endpoint or region is not valid")
	}
	r.Header.Set("Content-Type", "application/x-amz-json-1.1")
	r.Header.Set("X-Amz-Target", c.Target+"."+action)
	sum := sha256.Sum256(body)
	err = sigv4.New().SignRequest(&sigv4.SignRequestInput{
		Request: r, PayloadHash: sum[:], Service: c.Service, Region: c.Region,
		Credentials: credentials.Credentials{AccessKeyID: keys.AccessKeyID, SecretAccessKey: keys.SecretAccessKey, SessionToken: keys.SessionToken},
	})
	if err != nil {
		return err
	}
	status, response, err := cloud.Send(c.Transport, r)
	defer clear(response)
	switch {
	case err != nil:
		return err
	case status != http.StatusOK:
		return rejection(r.URL.Host, status, response)
	case json.Unmarshal(response, out) != nil:
		return cloud.Malformed(r.URL.Host)
	}
	return nil
}

func rejection(host string, status int, body []byte) error {
	var e struct {
		Type    string `json:"__type"`
		Message string
	}
	_ = json.Unmarshal(body, &e) // a proxy sends HTML
	code := e.Type[strings.LastIndexByte(e.Type, '#')+1:]
	err := cloud.Rejection(host, status, code+" "+e.Message)
	if code == "ThrottlingException" { // it comes with status 400
		err = fault.New(fault.Unavailable, "%s", err)
	}
	return &Error{code, err}
}
