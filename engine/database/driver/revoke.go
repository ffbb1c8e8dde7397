package driver

import (
	"context"
	"errors"
	"fmt"

	"github.com/conclave-secrets/conclave/engine"
)

// Warning is the error of a change that is done, with something that the caller should know.
type Warning string

func (w Warning) Error() string { return string(w) }

// Kept is the Warning for an account that is locked and not dropped.
func Kept(name, why string) Warning {
	return Warning(fmt.Sprintf("The account %q is locked but was not dropped, because %s", name, why))
}

// NotDropped is the reason for Kept after a role's own statements.
const NotDropped = "the revocation_statements of its role did not drop it"

// Revoke locks an account out, and then removes it. Neither step depends on the other.
func Revoke(ctx context.Context, server Server, name string, s *Statements) error {
	locked := server.Lock(ctx, name, s)
	if locked != nil && !engine.IsRejected(locked) {
		return locked
	}
	err := server.Remove(ctx, name, s)
	if _, kept := errors.AsType[Warning](err); locked != nil && (kept || engine.IsRejected(err)) {
		return locked // the more urgent cause: the account may still work
	}
	return err
}
