package aws

import (
	"cmp"
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Credentials sign requests.
type Credentials struct {
	AccessKeyID     string `xml:"AccessKeyId"`
	SecretAccessKey string
	SessionToken    string
}

func (c Credentials) complete() bool { return c.AccessKeyID != "" && c.SecretAccessKey != "" }

// Expiring are the credentials of a session.
type Expiring struct {
	Credentials
	Expiration time.Time
}

// Source returns credentials. Package ambient has the sources of the process itself.
type Source interface {
	Get(context.Context) (Credentials, error)
}

// Static is a source whose credentials never change.
type Static Credentials

// Get implements Source.
func (s Static) Get(context.Context) (Credentials, error) { return Credentials(s), nil }

// Issuer is a source that gets new credentials each time.
type Issuer func(context.Context) (Expiring, error)

// Get implements Source.
func (i Issuer) Get(ctx context.Context) (Credentials, error) {
	keys, err := i(ctx)
	return keys.Credentials, err
}

// Session is a source that keeps credentials until they expire soon, or AWS rejects them.
type Session struct {
	Issuer Issuer
	Cache  *cloud.Cache[Credentials]
}

// Cached returns a session with a cache of its own.
func Cached(issuer Issuer) Source { return &Session{issuer, new(cloud.Cache[Credentials])} }

// Get implements Source. Credentials without an expiration are not kept, because their file can
// change at any time.
func (s *Session) Get(ctx context.Context) (Credentials, error) {
	return s.Cache.Get(ctx, func(ctx context.Context) (Credentials, time.Time, error) {
		keys, err := s.Issuer(ctx)
		return keys.Credentials, cmp.Or(keys.Expiration, time.Now()), err
	})
}

// WebIdentity assumes a role at an STS endpoint with the OIDC token in a file.
func WebIdentity(transport http.RoundTripper, endpoint, role, tokenFile string) Issuer {
	return Federated(transport, endpoint, role, func(context.Context) (string, error) { return cloud.ReadToken(tokenFile) })
}

// Federated assumes a role at an STS endpoint with an OIDC token. It reads no variable and no file,
// so it is safe for settings from the API. The request that needs the credentials retries it.
func Federated(transport http.RoundTripper, endpoint, role string, identity func(context.Context) (string, error)) Issuer {
	const action = "AssumeRoleWithWebIdentity"
	return func(ctx context.Context) (Expiring, error) {
		token, err := identity(ctx)
		if err != nil {
			return Expiring{}, err
		}
		form := Parameters("Action", action, "Version", queryVersions["sts"], "DurationSeconds", "900",
			"RoleArn", role, "RoleSessionName", "conclave", "WebIdentityToken", token)
		r, err := http.NewRequestWithContext(ctx, http.MethodPost, endpoint, strings.NewReader(form.Encode()))
		if err != nil {
			return Expiring{}, fault.New(fault.Unavailable, "the address of AWS STS is not valid")
		}
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		var out struct {
			Keys Expiring `xml:"AssumeRoleWithWebIdentityResult>Credentials"`
		}
		if err = sendQuery(transport, r, action, &out); err == nil && !out.Keys.complete() {
			err = cloud.Malformed("AWS STS")
		}
		return out.Keys, err
	}
}
