package vaulthttp

import (
	"net/http"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/fault"
)

var corsMethods = []string{"DELETE", "GET", "HEAD", "LIST", "OPTIONS", "PATCH", "POST", "PUT", "SCAN"}

// crossOrigin applies sys/config/cors to a request of a web page, and reports whether that has
// answered it. Credentials are never allowed, so a page cannot use the browser's client
// certificate to read an answer.
func (x *exchange) crossOrigin() (answered bool) {
	origin := x.r.Header.Get("Origin")
	if origin == "" {
		return false
	}
	origins, headers := x.Core.CORS()
	if len(origins) == 0 {
		return false
	}
	h := x.w.Header()
	h.Set("Vary", "Origin")
	if origins[0] != "*" && !slices.Contains(origins, origin) {
		x.fail(fault.New(fault.Denied, "origin not allowed; an operator can add it to sys/config/cors"))
		return true
	}
	h.Set("Access-Control-Allow-Origin", origin)
	if x.r.Method != http.MethodOptions {
		return false
	}
	if !slices.Contains(corsMethods, x.r.Header.Get("Access-Control-Request-Method")) {
		x.fail(errMethod)
		return true
	}
	h.Set("Access-Control-Allow-Methods", strings.Join(corsMethods, ","))
	h.Set("Access-Control-Allow-Headers", strings.Join(headers, ","))
	h.Set("Access-Control-Max-Age", "300")
	x.w.WriteHeader(http.StatusOK)
	return true
}
