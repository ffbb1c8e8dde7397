package vaulthttp

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"strings"
)

var noSniffing, sandbox = []string{"nosniff"}, []string{"sandbox; default-src 'none'"}

// console serves the request if it is for the web console. Every other response shares the
// console's origin, so browsers must not run it as a page.
func (x *exchange) console(ctx context.Context) (served bool) {
	if path := x.r.URL.Path; x.Console != nil && (path == "/" || path == "/ui" || strings.HasPrefix(path, "/ui/")) {
		r := x.r.WithContext(ctx)
		r.RemoteAddr = x.remote
		r.Body = &consoleBody{Closer: r.Body, x: x}
		x.Console.ServeHTTP(consoleWriter{x.w, x}, r)
		return true
	}
	x.w.Header()["X-Content-Type-Options"], x.w.Header()["Content-Security-Policy"] = noSniffing, sandbox
	return false
}

// consoleBody applies the port's memory limits to a form. It receives the form on the first read,
// so that the console can reject a request before that.
type consoleBody struct {
	io.Closer
	x    *exchange
	form *bytes.Reader
}

func (b *consoleBody) Read(p []byte) (int, error) {
	if b.form == nil {
		form, err := b.x.receive(maxBody, errTooLarge)
		if err != nil {
			return 0, err
		}
		b.form = bytes.NewReader(form)
	}
	return b.form.Read(p)
}

// consoleWriter keeps a browser that reads slowly from holding a part of the budget.
type consoleWriter struct {
	http.ResponseWriter
	x *exchange
}

func (w consoleWriter) Write(p []byte) (int, error) {
	w.x.leaveBudget()
	return w.ResponseWriter.Write(p)
}
