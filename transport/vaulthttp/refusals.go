package vaulthttp

import (
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// statuses are Vault's for the kinds of faults.
var statuses = map[fault.Kind]int{
	fault.Invalid: http.StatusBadRequest, fault.Unauthenticated: http.StatusForbidden, fault.Denied: http.StatusForbidden,
	fault.NotFound: http.StatusNotFound, fault.AlreadyExists: http.StatusBadRequest, fault.Conflict: http.StatusBadRequest,
	fault.Precondition: http.StatusBadRequest, fault.OutOfRange: http.StatusBadRequest, fault.Exhausted: http.StatusTooManyRequests,
	fault.Sealed: http.StatusServiceUnavailable, fault.Unavailable: http.StatusServiceUnavailable, fault.Unimplemented: http.StatusMethodNotAllowed,
	fault.Unknown: http.StatusConflict, // a 5xx is repeated by Vault's clients
}

// judge gives a refusal the kind that clients of Vault expect. A login with a wrong proof is a bad
// request to them, because 403 means that the caller's token is not good. Nil stands for an empty
// answer.
func (x *exchange) judge(op *core.Op, err error) error {
	f := *fault.From(err)
	switch {
	case f.Kind == fault.Unauthenticated && x.endpoint.Route.Anonymous:
		f.Kind = fault.Invalid
	case f.Kind != fault.NotFound || op.Mount == "": // without a mount it is the namespace that is missing
	case x.endpoint.Route.Vault.Missing == engine.Empty:
		return nil
	case x.endpoint.Route.Vault.Missing == engine.BadRequest:
		f.Kind = fault.Invalid
	case x.endpoint.Route.Vault.Missing == engine.Forbidden:
		f.Kind = fault.Denied
	}
	return &f
}

// refuse answers a call that core has refused. What is not there is no error in Vault's eyes: a
// read of it answers 404 without a word, or with what is known of a deleted version, and a deletion
// succeeds.
func (x *exchange) refuse(op *core.Op, err error) {
	f := fault.From(err)
	switch {
	case f.Kind != fault.NotFound || op.Mount == "" || x.raw() != nil || op.Verb == engine.Write || op.Verb == engine.Patch && f.Data == nil:
		x.fail(err)
	case f.Data != nil:
		x.tell(http.StatusNotFound, &envelope{RequestID: x.id, Data: f.Data, MountType: mountType(op)})
	case op.Verb == engine.Delete:
		x.w.WriteHeader(http.StatusNoContent)
	default:
		x.write(http.StatusNotFound, nothing)
	}
}

type failure struct {
	Errors []string `json:"errors"`
}

// nothing is all that Vault says of what is not there.
var nothing = failure{[]string{}}

func (x *exchange) fail(err error) {
	f := fault.From(err)
	status, text := statuses[f.Kind], f.Msg
	switch {
	case errors.Is(err, errPatch):
		status = http.StatusUnsupportedMediaType
	case errors.Is(err, errTooLarge), errors.Is(err, engine.ErrRawTooLarge):
		status = http.StatusRequestEntityTooLarge
	case status == 0:
		status = http.StatusInternalServerError
	case status == http.StatusForbidden: // Vault has the same words for unauthenticated clients
		text = (&fault.Error{Kind: fault.Denied, Msg: text}).Text()
		if token, _ := x.token(); token != "" && f.Kind == fault.Unauthenticated {
			text += " (invalid token)" // Vault Agent logs in again only after these words
		}
	case f.Kind == fault.Sealed && text != errSealed.Msg:
		text = errSealed.Msg + ": " + text
	}
	if f.After > 0 {
		x.w.Header().Set("Retry-After", strconv.Itoa(int((f.After+time.Second-1)/time.Second)))
	}
	if raw := x.raw(); raw != nil && raw.Error != nil {
		x.replyRaw(raw.Error(status, text))
		return
	}
	x.write(status, failure{[]string{text}})
}
