package google

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/google"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

const scope = "https://www.googleapis.com/auth/cloud-platform"

// MetadataHost is the link-local address at which Google serves the tokens of machines and pods.
const MetadataHost = "169.254.169.254"

// File uses a service account key, or the configuration of a workload identity federation. Such a
// file can name other files and URLs, so its path must never come from the API.
func File(transport http.RoundTripper, path string) cloud.Login {
	return login(transport, func(ctx context.Context, client *http.Client) (*oauth2.Token, error) {
		content, err := textfile.Read(path)
		if err != nil {
			return nil, err
		}
		defer clear(content)
		var file struct{ Type google.CredentialsType }
		if json.Unmarshal(content, &file) != nil || file.Type != google.ServiceAccount && file.Type != google.ExternalAccount {
			return nil, errors.New("the file must be JSON with the type service_account or external_account")
		}
		credentials, err := google.CredentialsFromJSONWithType(context.WithValue(ctx, oauth2.HTTPClient, client), content, file.Type, scope)
		if err != nil {
			return nil, err
		}
		return credentials.TokenSource.Token()
	})
}

// Instance asks the metadata service at a host. The library's ComputeTokenSource accepts neither a
// context nor an HTTP client.
func Instance(transport http.RoundTripper, host string) cloud.Login {
	return login(transport, func(ctx context.Context, client *http.Client) (*oauth2.Token, error) {
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+host+"/computeMetadata/v1/instance/service-accounts/default/token", nil)
		if err != nil {
			return nil, err
		}
		r.Header.Set("Metadata-Flavor", "Google")
		_, body, err := cloud.Send(client.Transport, r)
		token := new(oauth2.Token)
		if err == nil {
			err = json.Unmarshal(body, token)
		}
		token.Expiry = time.Now().Add(time.Duration(token.ExpiresIn) * time.Second)
		return token, err
	})
}

func login(transport http.RoundTripper, fetch func(context.Context, *http.Client) (*oauth2.Token, error)) cloud.Login {
	return func(ctx context.Context) (string, time.Time, error) {
		var token *oauth2.Token
		err := cloud.OAuth(ctx, transport, func(client *http.Client) (err error) {
			if token, err = fetch(ctx, client); err == nil && token.AccessToken == "" {
				err = errors.New("the response has no token")
			}
			return err
		})
		if err != nil {
			return "", time.Time{}, err
		}
		return token.AccessToken, token.Expiry, nil
	}
}
