package driver

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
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

var createsAccount = lazyregexp.New(`(?i)\bCREATE\s+(?:OR\s+REPLACE\s+)?(?:ROLE|USER)\b`)

// WithoutAccount returns the outcome of a revocation that found no account, given the error of the
// role's statements. If the role creates no account, its credentials are kept elsewhere, such as in
// a table, and a rejection stands. Otherwise nothing can log in, and a rejection is only a warning.
func WithoutAccount(name string, s *Statements, err error) error {
	elsewhere := len(s.Creation) > 0 && !slices.ContainsFunc(Expand(s.Creation), createsAccount.MatchString)
	if elsewhere && len(s.Revocation) == 0 {
		return Warning(fmt.Sprintf("The server has no account %q and its role has no revocation_statements, so what creation_statements stored may remain", name))
	}
	if elsewhere || !engine.IsRejected(err) || fault.Is(err, fault.Unavailable) {
		return err
	}
	return Warning(fmt.Sprintf("The server has no account %q, and what the revocation_statements of its role remove may remain: %s", name, fault.From(err).Msg))
}
