// Package web is the web console. It is not a stable API.
//
// The console is a client without permissions of its own: each page makes ordinary requests as the
// signed-in person. A node serves it with ForNode, and "conclave ui" with Listen. A GET never
// changes anything and never returns a credential.
package web

import (
	"context"
	"net/http"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const (
	root = "/ui/"
	// idleTimeout ends a session. A page that only polls is idle.
	idleTimeout = 15 * time.Minute
	// maxForm fits the largest secret in percent-encoding, and maxSignIn any credential.
	maxForm, maxSignIn = 4 << 20, 64 << 10
)

// handler makes a page. It returns none if it has responded itself, or has called redirect.
type handler func(*request) (*view.Page, error)

// entrance is a way into the console.
type entrance interface {
	acceptsHost(host string) bool
	connect(*http.Request) grpc.ClientConnInterface
	withIdempotencyKey(ctx context.Context, key string) context.Context
	// public returns the handler of a page that needs no session, or nil.
	public(page string) handler
	// resume fails with fault.Unauthenticated without a session, and reject then responds.
	resume(*request) error
	reject(r *request, cause error) (*view.Page, error)
	signOut(*request) (*view.Page, error)
}

type console struct {
	entrance
	// sign is nil unless the person's certificate is at hand.
	sign        Signer
	crossOrigin http.CrossOriginProtection
}

// Signer approves a break-glass order after the person has confirmed it outside the browser.
type Signer func(ctx context.Context, orderID string) error

var securityHeaders = map[string]string{
	"Content-Security-Policy": "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; " +
		"form-action 'self'; base-uri 'self'; frame-ancestors 'none'",
	"Cache-Control":                "no-store",
	"Cross-Origin-Opener-Policy":   "same-origin",
	"Cross-Origin-Resource-Policy": "same-origin",
	"Referrer-Policy":              "same-origin",
	"X-Content-Type-Options":       "nosniff",
}

func (c *console) ServeHTTP(w http.ResponseWriter, in *http.Request) {
	for name, value := range securityHeaders {
		w.Header().Set(name, value)
	}
	switch {
	case !c.acceptsHost(strings.ToLower(in.Host)):
		http.Error(w, "The console is not served under this host name. On a node, add the name to names in the configuration.", http.StatusMisdirectedRequest)
	case in.Method != http.MethodGet && in.Method != http.MethodHead && in.Method != http.MethodPost:
		w.Header().Set("Allow", "GET, HEAD, POST")
		http.Error(w, "The console supports only GET, HEAD and POST.", http.StatusMethodNotAllowed)
	case c.crossOrigin.Check(in) != nil, isForeign(in) && in.Header.Get("Sec-Fetch-Dest") != "document":
		http.Error(w, "The request came from another website, and was rejected.", http.StatusForbidden)
	case strings.HasPrefix(in.URL.Path, view.AssetPath):
		view.ServeAsset(w, in)
	case !strings.HasPrefix(in.URL.Path, root):
		http.Redirect(w, in, root, http.StatusSeeOther)
	default:
		r := newRequest(c, w, in)
		r.respond(c.serve(r))
	}
}

func isForeign(in *http.Request) bool {
	return strings.HasSuffix(in.Header.Get("Sec-Fetch-Site"), "-site")
}

func (c *console) serve(r *request) (*view.Page, error) {
	// A shared link arrives without the SameSite cookie, which the next request has. An invitation
	// needs none, and would lose its fragment.
	if isForeign(r.in) && r.page != acceptPage {
		return r.forward(r.in.URL.RequestURI(), "Opening the console")
	}
	page, err := c.route(r)
	switch {
	case fault.Is(err, fault.Unauthenticated):
		r.frame.Sections = nil
		return c.reject(r, err)
	case fault.Is(err, fault.Sealed):
		return sealedPage(r, err)
	case fault.Is(err, fault.Denied) && r.posted():
		return approvalRequiredPage(r, err)
	}
	return page, err
}

func (c *console) route(r *request) (*view.Page, error) {
	if handle := c.public(r.page); handle != nil {
		if err := r.parseForm(maxSignIn); err != nil {
			return nil, err
		}
		return handle(r)
	}
	if err := c.resume(r); err != nil {
		return nil, err
	}
	if r.page == "sign-out" && r.posted() {
		return c.signOut(r)
	}
	if err := r.loadNavigation(); err != nil {
		return nil, err
	}
	handle := pages[r.page]
	if handle == nil {
		return nil, fault.New(fault.NotFound, "the console has no page at this address")
	}
	if err := r.parseForm(maxForm); err != nil {
		return nil, err
	}
	return handle(r)
}
