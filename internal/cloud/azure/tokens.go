package azure

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Source returns an access token for a resource. Only Cached keeps one between calls.
type Source func(ctx context.Context, resource string) (string, error)

// Cached reuses the tokens of a source for a few minutes. The result serves a single vault.
func Cached(source Source) Source {
	var cache cloud.Cache[string]
	return func(ctx context.Context, resource string) (string, error) {
		return cache.Get(ctx, func(ctx context.Context) (string, time.Time, error) {
			v, err := source(ctx, resource)
			return v, time.Time{}, err
		})
	}
}

// Application is an app registration in Microsoft Entra ID.
type Application struct {
	Transport http.RoundTripper
	// Authority is the login service, such as "https://login.microsoftonline.com".
	Authority        string
	Tenant, ClientID string
}

// WithSecret authenticates with a client secret.
func (a Application) WithSecret(secret string) Source {
	return func(ctx context.Context, resource string) (string, error) {
		return a.login(ctx, resource, url.Values{"client_secret": {secret}})
	}
}

// WithAssertion authenticates with a federated token, such as that of a Kubernetes service account.
func (a Application) WithAssertion(token string) Source {
	return func(ctx context.Context, resource string) (string, error) {
		return a.login(ctx, resource, url.Values{
			"client_assertion": {token}, "client_assertion_type": {"urn:ietf:params:oauth:client-assertion-type:jwt-bearer"},
		})
	}
}

func (a Application) login(ctx context.Context, resource string, form url.Values) (string, error) {
	form.Set("grant_type", "client_credentials")
	form.Set("client_id", a.ClientID)
	form.Set("scope", resource+"/.default")
	address := strings.TrimSuffix(a.Authority, "/") + "/" + url.PathEscape(a.Tenant) + "/oauth2/v2.0/token"
	return requestToken(ctx, a.Transport, http.MethodPost, address, form.Encode(), "Content-Type", "application/x-www-form-urlencoded")
}

// Managed asks the instance metadata service at an address. ClientID selects a user-assigned
// identity, and is otherwise empty.
func Managed(transport http.RoundTripper, address, clientID string) Source {
	return func(ctx context.Context, resource string) (string, error) {
		query := url.Values{"api-version": {"2018-02-01"}, "resource": {resource}}
		if clientID != "" {
			query.Set("client_id", clientID)
		}
		return requestToken(ctx, transport, http.MethodGet, address+"/metadata/identity/oauth2/token?"+query.Encode(), "", "Metadata", "true")
	}
}

func requestToken(ctx context.Context, transport http.RoundTripper, method, address, body, header, value string) (string, error) {
	r, err := http.NewRequestWithContext(ctx, method, address, strings.NewReader(body))
	if err != nil {
		return "", fault.Wrap(err, fault.Unavailable, "the URL of the Azure login service is not valid")
	}
	r.Header.Set(header, value)
	status, response, err := cloud.Send(transport, r)
	if err != nil {
		return "", err
	}
	var out struct {
		Token       string `json:"access_token"`
		Error       string `json:"error"`
		Description string `json:"error_description"`
	}
	err = json.Unmarshal(response, &out)
	switch {
	case status != http.StatusOK:
		return "", cloud.Rejection(r.URL.Host, status, out.Error+" "+out.Description)
	case err != nil || out.Token == "":
		return "", cloud.Malformed(r.URL.Host)
	}
	return out.Token, nil
}
