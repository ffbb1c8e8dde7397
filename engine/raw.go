package engine

import (
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// MaxRawBody limits the request body of a raw route. Most raw routes are anonymous.
const MaxRawBody = 64 << 10

// maxRawResponse is what a node can relay from the leader. Reads are not relayed, and have no
// limit.
const maxRawResponse = 4 << 20

// ErrRawTooLarge rejects a body beyond MaxRawBody.
var ErrRawTooLarge = fault.New(fault.Invalid, "a request to this endpoint is limited to %d bytes", MaxRawBody)

// Raw describes a route whose HTTP exchange is not Vault's JSON. A raw read also serves HEAD.
type Raw struct {
	// RequestHeaders are passed to the route, and ResponseHeaders are those that it may set. Names
	// are in canonical form. Credentials and the headers of the connection cannot be listed.
	RequestHeaders, ResponseHeaders []string
	// Tail says that the final "*" of the pattern matches data, which need not be a valid path. The
	// HTTP API moves it to RawRequest.Tail, so policies and audit records see the path without it.
	Tail bool
	// Error renders an error of the route or of core in the route's protocol. Nil means Vault's
	// JSON, which a sealed node always sends because it knows no routes.
	Error func(status int, message string) *conclavev1.RawResponse
}

// reservedHeaders carry credentials, or belong to the connection or to fields of the messages.
var reservedHeaders = []string{
	"Authorization", "Connection", "Content-Length", "Content-Type", "Cookie", "Proxy-Authorization", "Set-Cookie", "Transfer-Encoding", "X-Conclave-",
	"X-Vault-",
}

// HandleRaw makes a raw route. A response with an error status is a success for core: its changes
// are committed, and the audit record has the field "status".
func HandleRaw(verb Verb, pattern, summary string, raw Raw,
	handle func(context.Context, *Call, *conclavev1.RawRequest) (*conclavev1.RawResponse, error),
) Route {
	for _, name := range slices.Concat(raw.RequestHeaders, raw.ResponseHeaders) {
		if slices.ContainsFunc(reservedHeaders, func(reserved string) bool { return strings.HasPrefix(strings.ToLower(name), strings.ToLower(reserved)) }) {
			panic("the raw route " + pattern + " lists the reserved header " + name)
		}
	}
	r := Handle(verb, pattern, summary, func(ctx context.Context, call *Call, in *conclavev1.RawRequest) (*conclavev1.RawResponse, error) {
		if len(in.Body)+len(in.Tail) > MaxRawBody {
			return nil, ErrRawTooLarge
		}
		out, err := handle(ctx, call, in)
		if err != nil {
			return nil, err
		}
		call.Audit("status", strconv.Itoa(int(cmp.Or(out.Status, 200))))
		return out, raw.check(verb, out)
	})
	r.Raw = &raw
	return r
}

func (raw *Raw) check(verb Verb, out *conclavev1.RawResponse) error {
	if out.Status != 0 && (out.Status < 200 || out.Status > 599) || verb != Read && len(out.Body) > maxRawResponse {
		return fault.New(fault.Internal, "the response has an invalid status or is too large")
	}
	for _, h := range out.Headers {
		if !slices.Contains(raw.ResponseHeaders, h.Name) || strings.ContainsAny(h.Value, "\r\n\x00") {
			return fault.New(fault.Internal, "the response header %s is not declared or has an invalid value", h.Name)
		}
	}
	return nil
}
