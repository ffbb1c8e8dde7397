package azure

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"path"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// placeholder is the only address that the libraries know. Their transport replaces it with the
// configured one.
const placeholder = "https://configured.invalid"

type transporter struct{ http.RoundTripper }

func (t transporter) Do(r *http.Request) (*http.Response, error) { return t.RoundTrip(r) }

// options turns retries off, because a repeated write could overtake a newer one.
func options(transport http.RoundTripper) azcore.ClientOptions {
	return azcore.ClientOptions{Transport: transporter{transport}, Retry: policy.RetryOptions{MaxRetries: -1}}
}

// readdress returns a copy of a request for another URL.
func readdress(r *http.Request, address string) (_ *http.Request, err error) {
	r = r.Clone(r.Context())
	if r.URL, err = url.Parse(address); err != nil {
		return nil, fault.Wrap(err, fault.Unavailable, "the URL of the key vault or login service is not valid")
	}
	if r.Host = ""; r.GetBody != nil && r.Body != nil {
		// The library has one reader, which an earlier attempt may still be sending.
		body, err := r.GetBody()
		if err != nil {
			return nil, err
		}
		data, err := io.ReadAll(body)
		r.Body, r.GetBody = io.NopCloser(bytes.NewReader(data)), nil
		return r, err
	}
	return r, nil
}

// deferred leaves the token to Vault.send.
type deferred struct{}

func (deferred) GetToken(context.Context, policy.TokenRequestOptions) (azcore.AccessToken, error) {
	return azcore.AccessToken{Token: "deferred", ExpiresOn: time.Now().Add(time.Hour)}, nil
}

func (v *Vault) options() azcore.ClientOptions {
	o := options(cloud.Sender(v.send))
	o.APIVersion = "7.4" // national clouds get new versions late
	return o
}

// send is the transport of the Key Vault clients. They never see a challenge of the server, which
// could choose the audience of the token, or make their parser panic.
func (v *Vault) send(r *http.Request) (*cloud.Response, error) {
	if r.Header.Get("Authorization") == "" { // the clients withhold the body until they are challenged
		const challenge = `Bearer authorization="` + placeholder + `/tenant", resource="https://invalid"`
		return &cloud.Response{Status: http.StatusUnauthorized, Header: http.Header{"Www-Authenticate": {challenge}}}, nil
	}
	vault, err := url.Parse(v.URL)
	if err != nil {
		return nil, fault.Wrap(err, fault.Unavailable, "the URL of the key vault is not valid")
	}
	login := func(ctx context.Context) (string, time.Time, error) { return v.Tokens(ctx, resourceOf(vault)) }
	response, err := v.bearer.Send(r.Context(), login, func(token string) (*cloud.Response, error) {
		r, err := readdress(r, v.URL+path.Clean(r.URL.EscapedPath())+"?"+r.URL.RawQuery)
		if err != nil {
			return nil, err
		}
		r.Header.Set("Authorization", "Bearer "+token)
		return cloud.Do(v.Transport, r, maxResponse)
	}, cloud.Unauthorized)
	if err == nil && response.Status != http.StatusOK {
		return nil, rejection(response)
	}
	return response, err
}

// explain replaces the errors of the library itself, which can quote a response.
func (v *Vault) explain(ctx context.Context, err error) error {
	switch _, known := errors.AsType[*fault.Error](err); {
	case err == nil || known:
		return err
	case ctx.Err() != nil:
		return fault.Wrap(ctx.Err(), fault.Unavailable, "%s did not respond in time", v.URL)
	}
	return cloud.Malformed(v.URL)
}

func valueOf[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
}
