// Package infisical is a small client for the secrets and folders of one Infisical environment.
package infisical

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Infisical's lists have no pages, so they get a higher limit than other responses.
const (
	maxResponse = 4 << 20
	maxList     = 64 << 20
)

// Client accesses one environment of a project.
type Client struct {
	Transport http.RoundTripper
	Tokens    Source
	// URL is that of the server, without "/api".
	URL string
	// Project is an ID, and Environment a slug such as "prod".
	Project, Environment string
}

// Source returns an access token.
type Source func(context.Context) (string, error)

// Token uses an existing access token.
func Token(token string) Source {
	return func(context.Context) (string, error) { return token, nil }
}

type fields = map[string]any

// UniversalAuth logs in a machine identity with its client secret, and reuses the token.
func UniversalAuth(transport http.RoundTripper, address, clientID, clientSecret string) Source {
	anonymous := &Client{Transport: transport, URL: address, Tokens: Token("")}
	fetch := func(ctx context.Context) (string, error) {
		in := fields{"clientId": clientID, "clientSecret": clientSecret}
		var out struct{ AccessToken string }
		if err := anonymous.send(ctx, http.MethodPost, "/api/v1/auth/universal-auth/login", in, &out, maxResponse); err != nil {
			return "", fault.From(err) // an unknown identity must not look like a missing secret
		}
		if out.AccessToken == "" {
			return "", cloud.Malformed(address)
		}
		return out.AccessToken, nil
	}
	var cache cloud.Cache[string]
	return func(ctx context.Context) (string, error) {
		return cache.Get(ctx, func(ctx context.Context) (string, time.Time, error) { v, err := fetch(ctx); return v, time.Time{}, err })
	}
}

// rejection is an error response. It wraps a fault.
type rejection struct {
	missing bool
	error
}

func (e *rejection) Unwrap() error { return e.error }

// NotFound reports whether a secret, or its folder, environment or project, does not exist.
func NotFound(err error) bool {
	e, ok := errors.AsType[*rejection](err)
	return ok && e.missing
}

func (c *Client) read(ctx context.Context, path string, query url.Values, out any, limit int) error {
	query.Set("projectId", c.Project)
	query.Set("environment", c.Environment)
	return c.send(ctx, http.MethodGet, path+"?"+query.Encode(), nil, out, limit)
}

func (c *Client) write(ctx context.Context, method, path string, in fields, out any) error {
	in["projectId"], in["environment"] = c.Project, c.Environment
	return c.send(ctx, method, path, in, out, maxResponse)
}

// send wipes the encoded request and response.
func (c *Client) send(ctx context.Context, method, target string, in fields, out any, limit int) error {
	token, err := c.Tokens(ctx)
	if err != nil {
		return err
	}
	var body []byte
	if in != nil {
		if body, err = json.Marshal(in); err != nil {
			return err
		}
	}
	defer clear(body)
	r, err := http.NewRequestWithContext(ctx, method, strings.TrimSuffix(c.URL, "/")+target, bytes.NewReader(body))
	if err != nil {
		return fault.Wrap(err, fault.Unavailable, "the URL of Infisical is not valid")
	}
	if in != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	if token != "" {
		r.Header.Set("Authorization", "Bearer "+token)
	}
	response, err := cloud.Do(c.Transport, r, limit)
	if err != nil {
		return err
	}
	defer clear(response.Body)
	switch {
	case response.Status != http.StatusOK:
		return rejected(response)
	case json.Unmarshal(response.Body, out) != nil:
		return cloud.Malformed(response.Host)
	}
	return nil
}

func rejected(response *cloud.Response) error {
	var e struct{ Error, Message string }
	_ = json.Unmarshal(response.Body, &e) // a proxy sends HTML, and a validation error a list
	is404 := response.Status == http.StatusNotFound
	if is404 && strings.HasPrefix(e.Message, "Route ") {
		return response.Rejection("the server lacks version 4 of the secrets API; check the URL or upgrade Infisical")
	}
	return &rejection{is404 && e.Error != "", response.Rejection(cmp.Or(e.Message, e.Error))}
}
