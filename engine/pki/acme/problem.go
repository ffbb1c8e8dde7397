package acme

import (
	"encoding/json"
	"fmt"
	"net/http"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const problemPrefix = "urn:ietf:params:acme:error:"

// problem is an error of the protocol (RFC 8555, section 6.7).
type problem struct {
	Type   string `json:"type"`
	Detail string `json:"detail"`
	Status int    `json:"status"`
	// Algorithms are the supported ones, for badSignatureAlgorithm.
	Algorithms any `json:"algorithms,omitempty"`
	// header is an additional response header and its value.
	header [2]string
}

func (p *problem) Error() string { return p.Detail }

func reject(status int, kind, format string, args ...any) *problem {
	return &problem{Type: problemPrefix + kind, Detail: fmt.Sprintf(format, args...), Status: status}
}

func malformed(format string, args ...any) *problem {
	return reject(http.StatusBadRequest, "malformed", format, args...)
}

func unauthorized(format string, args ...any) *problem {
	return reject(http.StatusForbidden, "unauthorized", format, args...)
}

func rateLimited(seconds, format string, args ...any) *problem {
	p := reject(http.StatusTooManyRequests, "rateLimited", format, args...)
	p.header = [2]string{"Retry-After", seconds}
	return p
}

// asProblem gives a rejection by the PKI engine an ACME type, and returns other errors unchanged.
func asProblem(err error, status int, kind string) error {
	if fault.Is(err, fault.Invalid) || fault.Is(err, fault.NotFound) || fault.Is(err, fault.Precondition) {
		return reject(status, kind, "%s", fault.From(err).Msg)
	}
	return err
}

// coreProblem renders an error that core has returned, such as a quota or a lost leader.
func coreProblem(status int, message string) *response {
	kind := "malformed"
	switch {
	case status == http.StatusConflict: // the outcome is unknown, and every ACME request can be repeated
		status, kind = http.StatusServiceUnavailable, "serverInternal"
	case status == http.StatusTooManyRequests:
		kind = "rateLimited"
	case status == http.StatusForbidden:
		kind = "unauthorized"
	case status >= 500:
		kind = "serverInternal"
	}
	return reject(status, kind, "%s", message).response()
}

func (p *problem) response() *response {
	out := jsonResponse(p.Status, p)
	out.ContentType = "application/problem+json"
	if p.header[0] != "" {
		addHeader(out, p.header[0], p.header[1])
	}
	return out
}

func jsonResponse(status int, v any) *response {
	body, _ := json.Marshal(v) // strings, numbers and lists of them
	return &response{Status: uint32(status), ContentType: "application/json", Body: body}
}

func addHeader(out *response, name, value string) *response {
	out.Headers = append(out.Headers, &conclavev1.RawHeader{Name: name, Value: value})
	return out
}
