// Package azure is a small client for Azure Key Vault, with the sources of its access tokens.
package azure

import (
	"bytes"
	"context"
	"encoding/json"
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

// Error is an error response of a vault. It wraps a fault.
type Error struct {
	// Code is the error code, such as "KeyNotFound".
	Code string
	error
}

func (e *Error) Unwrap() error { return e.error }

// Call sends a request to a path of the vault. It wipes the encoded request and response.
func (v *Vault) Call(ctx context.Context, method, path string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	defer clear(body)
	r, err := http.NewRequestWithContext(ctx, method, v.URL+path+"?api-version=7.4", bytes.NewReader(body))
	if err != nil {
		return fault.Wrap(err, fault.Unavailable, "the URL of the key vault is not valid")
	}
	token, err := v.Tokens(ctx, resourceOf(r.URL))
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("Content-Type", "application/json")
	status, response, err := cloud.Send(v.Transport, r)
	defer clear(response)
	switch {
	case err != nil:
		return err
	case status != http.StatusOK:
		var e struct {
			Error struct{ Code, Message string }
		}
		_ = json.Unmarshal(response, &e) // a proxy sends HTML
		return &Error{e.Error.Code, cloud.Rejection(r.URL.Host, status, e.Error.Code+" "+e.Error.Message)}
	case json.Unmarshal(response, out) != nil:
		return cloud.Malformed(r.URL.Host)
	}
	return nil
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
