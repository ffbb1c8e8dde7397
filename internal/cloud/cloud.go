// Package cloud has what the clients of cloud services share. Each client takes its transport and
// credentials as arguments, and never looks for an identity on its own.
package cloud

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// maxResponse bounds the body of a response to Send.
const maxResponse = 1 << 20

// Response is a response of any status.
type Response struct {
	Status int
	Header http.Header
	Body   []byte
	// Host is the server that sent it.
	Host string
}

// Do sends a request and returns a response of at most limit bytes. It follows no redirect, because
// the request has credentials. Every error is fault.Unavailable.
func Do(transport http.RoundTripper, r *http.Request, limit int) (*Response, error) {
	var body []byte
	response, err := transport.RoundTrip(r)
	if err == nil {
		defer response.Body.Close()
		body, err = io.ReadAll(io.LimitReader(response.Body, int64(limit)+1))
	}
	switch {
	case r.Context().Err() != nil && err != nil:
		return nil, fault.Wrap(err, fault.Unavailable, "%s did not respond in time", r.URL.Host)
	case err != nil:
		return nil, fault.Wrap(err, fault.Unavailable, "cannot reach %s: %s", r.URL.Host, Excerpt(err.Error()))
	case len(body) > limit:
		return nil, Malformed(r.URL.Host)
	}
	return &Response{response.StatusCode, response.Header, body, r.URL.Host}, nil
}

// Send is Do for a small response whose header does not matter.
func Send(transport http.RoundTripper, r *http.Request) (status int, body []byte, err error) {
	response, err := Do(transport, r, maxResponse)
	if err != nil {
		return 0, nil, err
	}
	return response.Status, response.Body, nil
}

// Rejection is the error for the response's status. Its After is the pause that the service asks
// for.
func (r *Response) Rejection(reason string) error {
	err := fault.From(Rejection(r.Host, r.Status, reason))
	if err.Kind == fault.Unavailable {
		err.After = max(err.After, retryAfter(r.Header.Get("Retry-After")))
	}
	return err
}

// Malformed is the error for a response that does not follow the protocol of the service.
func Malformed(service string) error {
	return fault.New(fault.Unavailable, "the response from %s is malformed; check the address", service)
}

// Rejection is the error for a response with an error status. Reason comes from the response.
func Rejection(service string, status int, reason string) error {
	kind := fault.Unavailable
	if status/100 == 4 && status != http.StatusTooManyRequests && status != http.StatusRequestTimeout {
		kind = fault.Denied
	}
	if reason = Excerpt(reason); reason != "" {
		reason = ": " + reason
	}
	err := fault.New(kind, "%s responded with status %d%s", service, status, reason)
	if status == http.StatusTooManyRequests {
		err.After = ThrottlePause
	}
	return err
}

// encoded matches an ARN, or else what is long enough to be a 32-byte secret in base64.
var encoded = lazyregexp.New(`\barn:aws[a-z-]*:[a-z0-9-]+:[a-z0-9-]*:(?:\d{12}|aws):[\w+=,.@/:-]+|[A-Za-z0-9+/_-]{43,}=*`)

// Excerpt shortens the message of another system to one line that is safe to log. Binary data and
// long encoded strings are left out, because the message can echo a request.
func Excerpt(message string) string {
	message = strings.Join(strings.Fields(message), " ")
	if strings.ContainsFunc(message, func(r rune) bool { return r < ' ' || r == 0x7f || r == '\ufffd' }) {
		return "(binary data)"
	}
	message = encoded.ReplaceAllStringFunc(message, func(match string) string {
		if strings.HasPrefix(match, "arn:") {
			return match
		}
		return "..."
	})
	if len(message) > 400 {
		message = strings.ToValidUTF8(message[:400], "") + "..."
	}
	return message
}

// CheckURL accepts the base URL of a service. Plain HTTP is allowed only for a loopback address.
func CheckURL(address string) error {
	u, err := url.Parse(address)
	switch {
	case err != nil || u.Hostname() == "" || u.User != nil || strings.ContainsAny(address, "?#") || u.Scheme != "https" && u.Scheme != "http":
		return errors.New("must be a URL such as https://HOST, without credentials or a query")
	case u.Scheme == "http" && u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback():
		return errors.New("must use https, unless its host is a loopback address")
	}
	return nil
}

// ReadToken reads a file with one credential, without surrounding white space.
func ReadToken(path string) (string, error) {
	content, err := textfile.Read(path)
	if err != nil {
		return "", fault.New(fault.Denied, "cannot read a credential: %v", err)
	}
	token := strings.TrimSpace(string(content))
	if token == "" || strings.ContainsFunc(token, func(r rune) bool { return r < ' ' }) {
		return "", fault.New(fault.Denied, "%s must contain one line with the credential", path)
	}
	return token, nil
}
