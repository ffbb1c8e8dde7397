package web

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const (
	sessionCookie = "session"
	// maxSession bounds a session whose token is valid for longer.
	maxSession = 12 * time.Hour
)

// Cipher encrypts cookies with a key that all nodes have.
type Cipher interface {
	EncryptSession(plain []byte) ([]byte, error)
	DecryptSession(encrypted []byte) ([]byte, error)
}

// ForNode returns the console of a node, for browsers that use one of the host names. Connect
// returns a connection without an identity, whose requests have the browser's address.
func ForNode(connect func(*http.Request) grpc.ClientConnInterface, cipher Cipher, hosts []string) http.Handler {
	return &console{entrance: &node{connect, cipher, hosts}}
}

// node keeps no sessions. Each is an encrypted cookie, so it works on every node.
type node struct {
	dial   func(*http.Request) grpc.ClientConnInterface
	cipher Cipher
	hosts  []string
}

type session struct {
	Token, Namespace string
	// Own says that the token was issued for this session. A pasted one can be in use elsewhere.
	Own bool
	// LoginFlags make "conclave login" repeat the sign-in. They are empty for a pasted token.
	LoginFlags      string
	Started, Active time.Time
}

var (
	errNoSession = fault.New(fault.Unauthenticated, "you are not signed in")
	errIdle      = fault.New(fault.Unauthenticated, "your session has expired")
)

func (n *node) connect(in *http.Request) grpc.ClientConnInterface { return n.dial(in) }

func (*node) withIdempotencyKey(ctx context.Context, key string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, "conclave-idempotency-key", key)
}

func (n *node) acceptsHost(host string) bool {
	name := (&url.URL{Host: host}).Hostname()
	_, parent, _ := strings.Cut(name, ".")
	return slices.ContainsFunc(n.hosts, func(own string) bool { return strings.EqualFold(own, name) || strings.EqualFold(own, "*."+parent) })
}

func (n *node) public(page string) handler {
	switch {
	case page == "sign-in":
		return n.signInPage
	case page == acceptPage:
		return n.acceptPage
	case page == codePage:
		return n.codePage
	case page == oidcCallback, strings.HasPrefix(page, "vault/auth/") && strings.HasSuffix(page, "/"+oidcCallback):
		return n.oidcCallbackPage
	}
	return nil
}

// store puts a value in an encrypted cookie, which is valid only under its name.
func (n *node) store(r *request, name string, value any) error {
	plain, err := json.Marshal(value)
	if err != nil {
		return err
	}
	encrypted, err := n.cipher.EncryptSession(append([]byte(name), plain...))
	if err != nil {
		return err
	}
	if len(encrypted) > maxCookie {
		return fault.New(fault.Invalid, "the token is too large for a cookie; use a service token, or run 'conclave ui'")
	}
	r.setCookie(name, encrypted)
	return nil
}

func (n *node) load(r *request, name string, value any) error {
	encrypted := r.cookie(name)
	if encrypted == nil {
		return errNoSession
	}
	plain, err := n.cipher.DecryptSession(encrypted)
	if err != nil {
		return err
	}
	if plain, ok := bytes.CutPrefix(plain, []byte(name)); !ok || json.Unmarshal(plain, value) != nil {
		return errNoSession
	}
	return nil
}

func (n *node) resume(r *request) error {
	if err := n.load(r, sessionCookie, &r.session); err != nil {
		return err
	}
	if time.Since(r.session.Active) > idleTimeout || time.Since(r.session.Started) > maxSession {
		_ = revokeOwnToken(r) // the session is over in any case
		return errIdle
	}
	if r.isPoll() {
		return nil
	}
	r.session.Active = time.Now()
	return n.store(r, sessionCookie, r.session)
}

func revokeOwnToken(r *request) error {
	if !r.session.Own {
		return nil
	}
	r.namespace = r.session.Namespace
	return r.write("auth/token/revoke-self", nil)
}

func (n *node) reject(r *request, cause error) (*view.Page, error) {
	if r.posted() && r.isScripted() && r.page != "sign-out" { // the form stays in the browser
		return nil, fault.New(fault.Unauthenticated, "your session has expired; sign in again in another tab, and then repeat this action")
	}
	next := "sign-in"
	if pages[r.page] != nil {
		next = link(next, "next", r.here())
	}
	r.setCookie(sessionCookie, nil)
	if !errors.Is(cause, errNoSession) {
		r.frame.Warnings = []string{explain(cause)}
	}
	return nil, r.finish(nil, next, "")
}

func (n *node) signOut(r *request) (*view.Page, error) {
	r.setCookie(sessionCookie, nil)
	if !r.session.Own {
		return nil, r.finish(nil, "sign-in", "Signed out. The token that you entered was not revoked.")
	}
	if err := revokeOwnToken(r); err != nil && !fault.Is(err, fault.Unauthenticated) {
		r.frame.Warnings = []string{"The session's token was not revoked. " + explain(err)}
	}
	return nil, r.finish(nil, "sign-in", "Signed out.")
}
