// Package azure is a small client for Azure Key Vault, with the sources of its access tokens.
package azure

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Vault calls one key vault or managed HSM.
type Vault struct {
	Transport http.RoundTripper
	Tokens    Source
	// URL is that of the vault, without a final slash.
	URL string
}

// maxResponse bounds the body of a response.
const maxResponse = 1 << 20

// Error is an error response of a vault. It wraps a fault.
type Error struct {
	// Code is the error code, such as "KeyNotFound", and Inner a more specific one.
	Code, Inner string
	error
}

func (e *Error) Unwrap() error { return e.error }

// HasCode reports whether the vault responded with an error code or inner error code.
func HasCode(err error, code string) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && (e.Code == code || e.Inner == code)
}

// Call sends a request to a path of the vault, without a body if in is nil. It wipes the encoded
// request and response.
func (v *Vault) Call(ctx context.Context, method, path string, in, out any) error {
	return v.send(ctx, method, path+"?api-version=7.4", in, out)
}

func (v *Vault) send(ctx context.Context, method, target string, in, out any) (err error) {
	var body []byte
	if in != nil {
		if body, err = json.Marshal(in); err != nil {
			return err
		}
	}
	defer clear(body)
	r, err := http.NewRequestWithContext(ctx, method, v.URL+target, bytes.NewReader(body))
	if err != nil {
		return fault.Wrap(err, fault.Unavailable, "the URL of the key vault is not valid")
	}
	token, err := v.Tokens(ctx, resourceOf(r.URL))
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("Content-Type", "application/json")
	response, err := cloud.Do(v.Transport, r, maxResponse)
	if err != nil {
		return err
	}
	defer clear(response.Body)
	switch {
	case response.Status != http.StatusOK:
		return rejection(response)
	case json.Unmarshal(response.Body, out) != nil:
		return cloud.Malformed(r.URL.Host)
	}
	return nil
}

func rejection(response *cloud.Response) error {
	var body struct {
		Error struct {
			Code, Message string
			InnerError    struct{ Code string }
		}
	}
	_ = json.Unmarshal(response.Body, &body) // a proxy sends HTML
	e := body.Error
	err := fault.From(response.Rejection(e.Code + " " + e.Message))
	if e.InnerError.Code == BeingDeleted || e.InnerError.Code == BeingRecovered {
		err.Kind, err.After = fault.Unavailable, cloud.ThrottlePause
	}
	return &Error{e.Code, e.InnerError.Code, err}
}

// resourceOf returns the audience of tokens for a vault, which is its parent domain. A challenge of
// the server is never followed, so that it cannot request a token for another service.
func resourceOf(vault *url.URL) string {
	_, domain, _ := strings.Cut(vault.Hostname(), ".")
	if domain == "" || net.ParseIP(vault.Hostname()) != nil {
		domain = "vault.azure.net"
	}
	return "https://" + domain
}
