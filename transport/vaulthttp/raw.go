package vaulthttp

import (
	"cmp"
	"net/http"
	"strconv"
	"strings"
	"unicode/utf8"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// raw returns the description of the requested route, or nil unless that is a raw route.
func (x *exchange) raw() *engine.Raw {
	if x.endpoint.Route == nil {
		return nil
	}
	return x.endpoint.Route.Raw
}

// rawInput gives an operation the request as it was sent.
func (x *exchange) rawInput(op *core.Op, raw *engine.Raw) (err error) {
	in := &conclavev1.RawRequest{Method: x.r.Method, ContentType: x.r.Header.Get("Content-Type")}
	if raw.Tail && x.endpoint.Rest != "" {
		in.Tail, op.Path = x.endpoint.Rest, strings.TrimSuffix(op.Path, "/"+x.endpoint.Rest)
	}
	valid := utf8.ValidString(in.ContentType) && utf8.ValidString(in.Tail)
	for _, name := range raw.RequestHeaders {
		for _, value := range x.r.Header.Values(name) {
			in.Headers = append(in.Headers, &conclavev1.RawHeader{Name: name, Value: value})
			valid = valid && utf8.ValidString(value)
		}
	}
	if !valid { // the message could not be forwarded
		return fault.New(fault.Invalid, "the path and the headers must be valid UTF-8")
	}
	op.Input = in
	in.Body, err = x.receive(engine.MaxRawBody, engine.ErrRawTooLarge)
	return err
}

// replyRaw sends a response without an envelope. net/http omits the body for HEAD.
func (x *exchange) replyRaw(out *conclavev1.RawResponse) {
	h, status := x.w.Header(), cmp.Or(int(out.Status), http.StatusOK)
	for _, header := range out.Headers {
		h.Add(header.Name, header.Value)
	}
	if h["Cache-Control"] == nil {
		h["Cache-Control"] = noStore
	}
	if status == http.StatusNoContent || status == http.StatusNotModified {
		x.w.WriteHeader(status)
		return
	}
	h.Set("Content-Type", cmp.Or(out.ContentType, "application/octet-stream"))
	h.Set("Content-Length", strconv.Itoa(len(out.Body)))
	h.Set("X-Content-Type-Options", "nosniff")
	x.w.WriteHeader(status)
	x.send(out.Body)
}
