package engine

import (
	"errors"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Unconfirmed is the error of a revocation that has done what it can, and waits for its target to
// become consistent. The message starts with "waiting". The lease stays ending, and core runs the
// effect again. Waiting is no failure: it does not delay the target's other changes, and raises an
// alarm only after many minutes.
func Unconfirmed(format string, args ...any) error {
	return unconfirmed{fault.New(fault.Precondition, format, args...)}
}

// IsUnconfirmed reports whether err is or wraps an error from Unconfirmed.
func IsUnconfirmed(err error) bool { return errors.As(err, new(unconfirmed)) }

type unconfirmed struct{ error }

func (u unconfirmed) Unwrap() error { return u.error }

// Absent is the outcome of a revocation that finds nothing to delete at a target whose reads can
// lag, unless the target has acknowledged the deletion before. An early "not found" proves nothing,
// so the result is Unconfirmed until the settling time has passed since the creation, and then nil.
func Absent(call *Call, created time.Time, settling time.Duration, target string) error {
	if settled := created.Add(settling); call.Now.Before(settled) {
		return Unconfirmed("waiting until %s, because %s may not show new credentials before then", settled.UTC().Format(time.RFC3339), target)
	}
	return nil
}
