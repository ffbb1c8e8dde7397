package client

import (
	"context"
	"strings"
	"sync/atomic"

	"google.golang.org/grpc/metadata"

	"github.com/conclave-secrets/conclave/internal/textfile"
)

// TokenFile returns a Config.TokenSource that reads a file at each call, such as the sink of Vault
// Agent. While the file is empty or unreadable, as when it is being replaced, the last token is
// used.
func TokenFile(name string) func() (string, error) {
	var last atomic.Pointer[string]
	return func() (string, error) {
		text, err := textfile.Read(name)
		if err != nil {
			if before := last.Load(); before != nil {
				return *before, nil
			}
			return "", invalid("failed to read the token file: %v", err)
		}
		token := strings.TrimSpace(string(text))
		if strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' || r == '"' }) {
			return "", invalid("the token file %s must contain exactly one token, neither wrapped nor encrypted", name)
		}
		if token != "" {
			last.Store(&token)
			return token, nil
		}
		if before := last.Load(); before != nil {
			return *before, nil
		}
		return "", invalid("the token file %s is empty; wait until the agent has logged in", name)
	}
}

// currentToken returns the token of the last login, or else that of the config; "" without one.
func (n *nodes) currentToken() (string, error) {
	if token := n.token.Load(); token != nil {
		return *token, nil
	}
	if n.config.TokenSource == nil {
		return "", nil
	}
	token, err := n.config.TokenSource()
	if err != nil && FromError(err) == nil {
		err = &Error{Reason: ErrUnauthenticated, Message: "the token source failed: " + err.Error(), cause: err}
	}
	return token, err
}

// tokenUse is a context value. It records the token of a request, or selects it.
type tokenUse struct {
	token string
	fixed bool // send this token instead of the current one
}

type tokenUseKey struct{}

func (u *tokenUse) in(ctx context.Context) context.Context {
	return context.WithValue(ctx, tokenUseKey{}, u)
}

func hasFixedToken(ctx context.Context) bool {
	use, _ := ctx.Value(tokenUseKey{}).(*tokenUse)
	return use != nil && use.fixed
}

// withToken adds the current token to one attempt at a call, and returns it too.
func (n *nodes) withToken(ctx context.Context) (context.Context, string, error) {
	use, _ := ctx.Value(tokenUseKey{}).(*tokenUse)
	if use != nil && use.fixed {
		return bearing(ctx, use.token), use.token, nil
	}
	token, err := n.currentToken()
	if err != nil {
		return ctx, "", err
	}
	if use != nil {
		use.token = token
	}
	return bearing(ctx, token), token, nil
}

func bearing(ctx context.Context, token string) context.Context {
	if token == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
}

// replaced reports whether there is another token by now than one that was refused.
func (n *nodes) replaced(refused string) bool {
	token, err := n.currentToken()
	return err == nil && token != refused
}
