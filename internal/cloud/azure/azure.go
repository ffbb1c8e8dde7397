// Package azure adapts Microsoft's libraries for Key Vault and Entra ID to package cloud.
package azure

import (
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

	bearer cloud.Bearer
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

// resourceOf returns the audience of tokens for a vault, which is its parent domain.
func resourceOf(vault *url.URL) string {
	_, domain, _ := strings.Cut(vault.Hostname(), ".")
	if domain == "" || net.ParseIP(vault.Hostname()) != nil {
		domain = "vault.azure.net"
	}
	return "https://" + domain
}
