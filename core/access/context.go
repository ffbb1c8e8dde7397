package access

import (
	"context"
	"crypto/x509"
	"time"

	"github.com/conclave-secrets/conclave/core/policy"
)

// Called is the path of a built-in route that was called, and the way to its namespace from that of
// the caller, by which the caller's policies know it. The token is the one that the caller has
// shown.
type Called struct {
	From, Path, Token string
	// Alias is the path that the client requested, if that is another name of Path.
	Alias string
	// Depth is how many namespaces the call goes through below the root.
	Depth int
	// Certificate is the one that the caller has shown. Bond is its record in the root namespace,
	// if the token is bound to it and the cluster has issued it.
	Certificate *x509.Certificate
	Bond        string
	// Kept is set if an import creates an object with the ID that it had in Vault.
	Kept *KeptID
}

// KeptID is the ID for the first object that a route creates.
type KeptID struct {
	ID    string
	Taken bool
}

// Take returns the ID once, and otherwise "". The receiver can be nil.
func (k *KeptID) Take() string {
	if k == nil || k.Taken {
		return ""
	}
	k.Taken = true
	return k.ID
}

type contextKey struct{}

type calling struct {
	caller *Caller
	called Called
}

// With lets the handlers of built-in routes know who calls, and what.
func With(ctx context.Context, caller *Caller, called Called) context.Context {
	return context.WithValue(ctx, contextKey{}, &calling{caller, called})
}

// CallerOf returns who calls a built-in route.
func CallerOf(ctx context.Context) *Caller {
	if c, ok := ctx.Value(contextKey{}).(*calling); ok {
		return c.caller
	}
	return nil
}

// CalledBy returns what was called of the built-in routes.
func CalledBy(ctx context.Context) Called {
	if c, ok := ctx.Value(contextKey{}).(*calling); ok {
		return c.called
	}
	return Called{}
}

// hasSudo reports whether the caller has the capability sudo on the path that was called.
func hasSudo(ctx context.Context, now time.Time) bool {
	c := CalledBy(ctx)
	return CallerOf(ctx).Has(policy.Sudo, c.From+c.Path, now)
}

// Actor is an engine.Identity that tells core's own hooks who makes a call to a secrets engine.
type Actor interface {
	// Acting returns the caller, and Called.From.
	Acting() (caller *Caller, from string)
}
