// Package fault gives errors a kind and a message that is safe to show.
//
// An error is born once, where the cause is known, and rendered once, at the edge that answers the
// caller. Msg tells a person what happened and what to do next, and never repeats a value that
// could be secret. Err is for the log alone.
package fault

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"
)

// Kind is the class of an error; each edge maps it to its own codes.
type Kind uint8

// The kinds. Unknown means that a change may or may not have taken effect; every other kind means
// that it has not.
const (
	Internal Kind = iota
	Invalid
	Unauthenticated
	Denied
	NotFound
	AlreadyExists
	Conflict
	Precondition
	OutOfRange
	Exhausted
	Sealed
	Unavailable
	Unknown
	Canceled
	Unimplemented
)

var names = [...]string{
	"internal", "invalid", "unauthenticated", "denied", "not_found", "already_exists", "conflict", "precondition",
	"out_of_range", "exhausted", "sealed", "unavailable", "unknown", "canceled", "unimplemented",
}

func (k Kind) String() string {
	if int(k) < len(names) {
		return names[k]
	}
	return "internal"
}

// Final reports whether the kind refuses the request itself. The others tell of the caller's rights
// or the cluster's condition, and so say nothing of an earlier attempt at the same write.
func (k Kind) Final() bool {
	switch k {
	case Invalid, NotFound, AlreadyExists, Conflict, Precondition, OutOfRange, Unimplemented:
		return true
	}
	return false
}

// ParseKind is the inverse of Kind.String; an unknown word is Internal.
func ParseKind(s string) Kind {
	for i, n := range names {
		if n == s {
			return Kind(i)
		}
	}
	return Internal
}

// Error is an error with a kind. Its text is safe for clients.
type Error struct {
	Kind Kind
	Msg  string
	Err  error
	// Code and Details are set by WithCode. Wrap does not pass them on, because it states a new
	// error.
	Code    Code
	Details map[string]string
	// After is how long to wait before the same call may pass, if that is known.
	After time.Duration
	// Data is what the caller may know all the same, as a JSON object for edges that speak JSON,
	// such as when a deleted version was written.
	Data []byte
}

func (e *Error) Error() string { return e.Msg }

// Text is the message as edges send it. A denial begins with the words that clients know it by.
func (e *Error) Text() string {
	if e.Kind == Denied && !strings.HasPrefix(e.Msg, "permission denied") {
		return "permission denied: " + e.Msg
	}
	return e.Msg
}

// Unwrap returns the cause, which must not be shown to clients.
func (e *Error) Unwrap() error { return e.Err }

// New returns an error whose message is formatted from args, none of which may be secret.
func New(kind Kind, format string, args ...any) *Error {
	return &Error{Kind: kind, Msg: fmt.Sprintf(format, args...)}
}

// Wrap returns an error with a cause for the log.
func Wrap(err error, kind Kind, format string, args ...any) *Error {
	return &Error{Kind: kind, Msg: fmt.Sprintf(format, args...), Err: err}
}

// From returns err as an *Error. Ended contexts become Canceled or Unavailable; what has no kind
// becomes Internal with a message that tells nothing of the cause.
func From(err error) *Error {
	var e *Error
	switch {
	case err == nil:
		return nil
	case errors.As(err, &e):
		return e
	case errors.Is(err, context.Canceled):
		return Wrap(err, Canceled, "the client canceled the request")
	case errors.Is(err, context.DeadlineExceeded):
		return Wrap(err, Unavailable, "the request timed out; try again")
	}
	return Wrap(err, Internal, "internal error; see the server log")
}

// Caught returns the error of a recovered panic. It must be called where the panic is recovered.
// Its cause names the places in the code and no values, because a panic may have a secret in its
// text.
func Caught(p any) *Error {
	what := fmt.Sprintf("panic with a %T", p)
	if e, ok := p.(runtime.Error); ok {
		what = e.Error()
	}
	callers := make([]uintptr, 32)
	frames := runtime.CallersFrames(callers[:runtime.Callers(3, callers)])
	for frame, more := frames.Next(); more; frame, more = frames.Next() {
		what += fmt.Sprintf("; %s:%d", frame.Function, frame.Line)
	}
	return Wrap(errors.New(what), Internal, "internal error; see the server log")
}

// KindOf returns the kind of err, as From would give it.
func KindOf(err error) Kind {
	if err == nil {
		return Internal
	}
	return From(err).Kind
}

// Is reports whether err is an error of the kind.
func Is(err error, kind Kind) bool { return err != nil && KindOf(err) == kind }

// Detail returns the whole chain of causes, for logs. Other errors than ours end with their causes
// themselves.
func Detail(err error) string {
	s := ""
	for ; err != nil; err = errors.Unwrap(err) {
		if t := err.Error(); s == "" {
			s = t
		} else if !strings.HasSuffix(s, t) {
			s += ": " + t
		}
	}
	return s
}
