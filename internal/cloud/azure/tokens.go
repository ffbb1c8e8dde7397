package azure

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/Azure/azure-sdk-for-go/sdk/azcore"
	"github.com/Azure/azure-sdk-for-go/sdk/azcore/policy"
	"github.com/Azure/azure-sdk-for-go/sdk/azidentity"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// PublicAuthority is the login service of the public cloud.
const PublicAuthority = "https://login.microsoftonline.com"

// Source returns a new access token for a resource. Each source has one type of credential, so no
// setting can fall back to the identity of the machine.
type Source func(ctx context.Context, resource string) (token string, expires time.Time, err error)

// Token uses an existing access token.
func Token(token string) Source {
	return func(context.Context, string) (string, time.Time, error) { return token, time.Time{}, nil }
}

// Application is an app registration in Microsoft Entra ID.
type Application struct {
	Transport http.RoundTripper
	// Authority is the login service, such as PublicAuthority.
	Authority        string
	Tenant, ClientID string
}

// WithSecret authenticates with a client secret.
func (a Application) WithSecret(secret string) Source {
	return source(a.Transport, "", func(client *http.Client) (azcore.TokenCredential, error) {
		return azidentity.NewClientSecretCredential(a.Tenant, a.ClientID, secret,
			&azidentity.ClientSecretCredentialOptions{ClientOptions: a.options(client), DisableInstanceDiscovery: true})
	})
}

// WithAssertion authenticates with a federated token, such as that of a Kubernetes service account.
func (a Application) WithAssertion(token string) Source {
	return source(a.Transport, "", func(client *http.Client) (azcore.TokenCredential, error) {
		return azidentity.NewClientAssertionCredential(a.Tenant, a.ClientID, func(context.Context) (string, error) { return token, nil },
			&azidentity.ClientAssertionCredentialOptions{ClientOptions: a.options(client), DisableInstanceDiscovery: true})
	})
}

// options sends the credential to the configured authority only. The library would send it wherever
// a discovery document says, and rejects an authority with a path or on loopback without TLS.
func (a Application) options(client *http.Client) azcore.ClientOptions {
	tenant := "/" + url.PathEscape(a.Tenant)
	endpoint := tenant + "/oauth2/v2.0/token"
	o := options(cloud.Sender(func(r *http.Request) (*cloud.Response, error) {
		if r.Method == http.MethodGet {
			discovery, err := json.Marshal(map[string]string{
				"issuer": placeholder + tenant + "/v2.0", "token_endpoint": placeholder + endpoint, "authorization_endpoint": placeholder + endpoint,
			})
			return &cloud.Response{Status: http.StatusOK, Body: discovery}, err
		}
		r, err := readdress(r, strings.TrimSuffix(a.Authority, "/")+endpoint)
		if err != nil {
			return nil, err
		}
		return cloud.Do(client.Transport, r, maxResponse)
	}))
	o.Cloud.ActiveDirectoryAuthorityHost = placeholder
	return o
}

// Managed uses the managed identity of a virtual machine, or the one that IDENTITY_ENDPOINT names.
// ClientID selects a user-assigned identity. Never use it for settings from the API.
func Managed(transport http.RoundTripper, clientID string) Source {
	return func(ctx context.Context, resource string) (string, time.Time, error) {
		var status int
		token, expires, err := managed(cloud.Sender(func(r *http.Request) (*cloud.Response, error) {
			response, err := cloud.Do(transport, r, maxResponse)
			if err == nil {
				status = response.Status
			}
			return response, err
		}), clientID)(ctx, resource)
		if pause, temporary := updating[status]; temporary && err != nil {
			err = &fault.Error{Kind: fault.Unavailable, Msg: fault.From(err).Msg, After: pause}
		}
		return token, expires, err
	}
}

// updating has the statuses of a metadata service that is being updated, with the pause between
// attempts. Status 410 can last for 70 seconds.
var updating = map[int]time.Duration{http.StatusNotFound: 0, http.StatusGone: 5 * time.Second}

func managed(transport http.RoundTripper, clientID string) Source {
	// Claims bypass the library's global cache, which would hide a removed identity for a day.
	return source(transport, "{}", func(client *http.Client) (azcore.TokenCredential, error) {
		o := &azidentity.ManagedIdentityCredentialOptions{ClientOptions: options(client.Transport)}
		if clientID != "" {
			o.ID = azidentity.ClientID(clientID)
		}
		return azidentity.NewManagedIdentityCredential(o)
	})
}

func source(transport http.RoundTripper, claims string, build func(*http.Client) (azcore.TokenCredential, error)) Source {
	return func(ctx context.Context, resource string) (string, time.Time, error) {
		var token azcore.AccessToken
		err := cloud.OAuth(ctx, transport, func(client *http.Client) error {
			credential, err := build(client)
			if err == nil {
				token, err = credential.GetToken(ctx, policy.TokenRequestOptions{Scopes: []string{resource + "/.default"}, Claims: claims})
			}
			return err
		})
		return token.Token, token.ExpiresOn, err
	}
}
