package cloud

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Login returns a new bearer token. Its expiration is zero if it is unknown.
type Login func(context.Context) (token string, expires time.Time, err error)

// Bearer keeps the token of one service. The zero value is ready to use.
type Bearer struct{ cache Cache[string] }

// Unauthorized reports whether a response has status 401, with which most services reject a token.
func Unauthorized(r *Response) bool { return r.Status == http.StatusUnauthorized }

// Send calls send with a token. If the token is invalid, it logs in again and repeats the request
// once, because a token can be revoked or used up before it expires.
func (b *Bearer) Send(ctx context.Context, login Login, send func(token string) (*Response, error), invalid func(*Response) bool) (*Response, error) {
	for repeated := false; ; repeated = true {
		token, err := b.cache.Get(ctx, func(ctx context.Context) (token string, expires time.Time, err error) {
			err = Retry(ctx, func() (err error) {
				token, expires, err = login(ctx)
				return err
			})
			return token, expires, err
		})
		if err != nil {
			return nil, err
		}
		response, err := send(token)
		if err != nil || !invalid(response) || repeated {
			return response, err
		}
		b.cache.Drop()
	}
}

// OAuth runs a login of a vendor's library, which must use the given client. The error is that of
// the last request: the libraries' own errors have no kind, and can quote a whole response.
func OAuth(ctx context.Context, transport http.RoundTripper, login func(*http.Client) error) error {
	var last error
	client := Client(nil)
	client.Transport = Sender(func(r *http.Request) (*Response, error) {
		r = r.Clone(ctx)                // not every library passes its context on
		r.Header.Del("Accept-Encoding") // the limit applies to the decompressed body
		response, err := Do(transport, r, maxResponse)
		if last = err; err == nil {
			last = oauthFailure(response)
		}
		return response, err
	})
	switch err := login(client); {
	case err == nil:
		return nil
	case last != nil:
		return last
	case ctx.Err() != nil:
		return fault.Wrap(ctx.Err(), fault.Unavailable, "the login did not finish in time")
	default:
		return fault.New(fault.Denied, "cannot use the credentials: %s", Excerpt(err.Error()))
	}
}

// oauthFailure explains a response from which a library got no token.
func oauthFailure(response *Response) error {
	if response.Status == http.StatusOK {
		return Malformed(response.Host)
	}
	var body struct {
		Error       string
		Description string `json:"error_description"`
	}
	_ = json.Unmarshal(response.Body, &body) // a proxy sends HTML
	return response.Rejection(body.Error + " " + body.Description)
}
