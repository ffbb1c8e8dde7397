package vaulthttp

import (
	"context"
	"strings"
)

var noSniffing, sandbox = []string{"nosniff"}, []string{"sandbox; default-src 'none'"}

// console serves the request if it is for the web console. Every other response shares the
// console's origin, so browsers must not run it as a page.
func (x *exchange) console(ctx context.Context) (served bool) {
	if path := x.r.URL.Path; x.Console != nil && (path == "/" || path == "/ui" || strings.HasPrefix(path, "/ui/")) {
		r := x.r.WithContext(ctx)
		r.RemoteAddr = x.remote
		x.Console.ServeHTTP(x.w, r)
		return true
	}
	x.w.Header()["X-Content-Type-Options"], x.w.Header()["Content-Security-Policy"] = noSniffing, sandbox
	return false
}
