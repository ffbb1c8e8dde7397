package web

import (
	"context"
	"encoding/base64"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/consolelink"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// request is a browser's request while its page is made.
type request struct {
	*console
	w    http.ResponseWriter
	in   *http.Request
	ctx  context.Context
	conn grpc.ClientConnInterface
	// page is the URL's path below the base, and query its query.
	page  string
	query url.Values
	// session is empty in "conclave ui", whose connection has the identity.
	session   session
	namespace string
	// onlyTeamRoles is set by the first permission check. See team_view.go.
	onlyTeamRoles bool
	// These are loaded when they are first needed.
	denials   map[string]denial
	listed    *mountList
	reported  *conclavev1.Findings
	described map[string]*conclavev1.ServiceVariables
	// requests are set by waiting.
	requests []*conclavev1.ApprovalRequest

	frame  view.Frame
	status int
	// location replaces the page with a redirect.
	location string
}

// namespaced reverses consolelink.Base.
var namespaced = lazyregexp.New(`^@([\w.-]+)/`)

func newRequest(c *console, w http.ResponseWriter, in *http.Request) *request {
	r := &request{
		console: c, w: w, in: in, ctx: in.Context(), status: http.StatusOK,
		page: strings.TrimPrefix(in.URL.Path, root), query: in.URL.Query(), denials: map[string]denial{"": {}},
		described: map[string]*conclavev1.ServiceVariables{},
	}
	if m := namespaced.FindStringSubmatch(r.page); m != nil {
		r.namespace, r.page = strings.ReplaceAll(m[1], ".", "/"), r.page[len(m[0]):]
	}
	r.conn = sessionConn{c.connect(in), r}
	r.frame = view.Frame{Base: consolelink.Base(r.namespace), Self: in.URL.RequestURI(), Namespace: r.namespace}
	return r
}

func (r *request) parseForm(limit int64) error {
	r.in.Body = http.MaxBytesReader(r.w, r.in.Body, limit)
	var err error
	if r.in.ContentLength <= limit {
		err = r.in.ParseForm() // net/url counts the fields before it parses them
	}
	switch {
	case fault.Is(err, fault.Exhausted):
		return err
	case err != nil, r.in.ContentLength > limit:
		return fault.New(fault.Invalid, "the form is malformed or larger than %s, or has more than 10000 fields", humanize.IBytes(uint64(limit)))
	}
	for _, values := range r.in.Form {
		if slices.ContainsFunc(values, func(value string) bool { return !utf8.ValidString(value) }) {
			return fault.New(fault.Invalid, "the form contains invalid UTF-8")
		}
	}
	for _, values := range r.in.PostForm {
		for i := range values { // browsers send each line break as CRLF
			values[i] = strings.ReplaceAll(values[i], "\r\n", "\n")
		}
	}
	return nil
}

func (r *request) posted() bool { return r.in.Method == http.MethodPost }

// action is the button that was pressed. It is empty for a GET.
func (r *request) action() string { return r.field("do") }

// text returns a posted field as it is, and field without surrounding spaces.
func (r *request) text(name string) string  { return r.in.PostForm.Get(name) }
func (r *request) field(name string) string { return strings.TrimSpace(r.text(name)) }

// addTTL adds the posted field "ttl" to an input, unless it is blank. The API would take a number
// for seconds, and zero for the default.
func (r *request) addTTL(in fields) error {
	text := r.field("ttl")
	if text == "" {
		return nil
	}
	if ttl, ok := span.Parse(text); !ok || ttl < time.Second {
		return fault.New(fault.Invalid, "enter a duration above zero with its unit, such as 12h or 90d, or leave it blank for the default")
	}
	in["ttl"] = text
	return nil
}

// isScripted reports whether the console's script sent the request, and isPoll whether no person
// caused it.
func (r *request) isScripted() bool { return r.in.Header.Get("Console-Fetch") != "" }
func (r *request) isPoll() bool     { return r.in.Header.Get("Console-Fetch") == "poll" }

// link returns the URL of a page with pairs of names and values. It omits empty values.
func link(page string, pairs ...string) string { return withQuery(page, url.Values{}, pairs) }

// here returns the URL of this page with a changed query.
func (r *request) here(pairs ...string) string { return withQuery(r.page, maps.Clone(r.query), pairs) }

func withQuery(page string, query url.Values, pairs []string) string {
	for pair := range slices.Chunk(pairs, 2) {
		if query.Del(pair[0]); pair[1] != "" {
			query.Set(pair[0], pair[1])
		}
	}
	return strings.TrimSuffix(page+"?"+strings.ReplaceAll(query.Encode(), "%2F", "/"), "?")
}

const pageSize = 50

// paging is the input of a list for the page that the URL names.
func (r *request) paging() fields { return fields{"after": r.query.Get("after"), "limit": pageSize} }

// paged adds links to the first and the next page.
func (r *request) paged(t *view.Table, nextAfter string) *view.Table {
	if r.query.Get("after") != "" {
		t.First = r.here("after", "")
	}
	if nextAfter != "" {
		t.Next = r.here("after", nextAfter)
	}
	return t
}

// command returns a CLI command for this namespace. See advice.Command.
func (r *request) command(format string, args ...string) string {
	return r.addressed(advice.Command(format, args...))
}

// addressed adds the namespace to the commands that a text suggests.
func (r *request) addressed(text string) string {
	if r.namespace == "" {
		return text
	}
	return advice.WithFlag(text, "namespace", r.namespace)
}

func (r *request) cookieName(name string) string {
	if r.in.TLS != nil {
		return "__Host-conclave-" + name
	}
	return "conclave-" + name
}

func (r *request) cookie(name string) []byte {
	c, err := r.in.Cookie(r.cookieName(name))
	if err != nil {
		return nil
	}
	value, _ := base64.RawURLEncoding.DecodeString(c.Value)
	return value
}

// setCookie deletes the cookie if the value is nil.
func (r *request) setCookie(name string, value []byte) {
	c := &http.Cookie{
		Name: r.cookieName(name), Value: base64.RawURLEncoding.EncodeToString(value),
		Path: "/", Secure: r.in.TLS != nil, HttpOnly: true, SameSite: http.SameSiteStrictMode,
	}
	if value == nil {
		c.MaxAge = -1
	}
	// Clients disagree on which of two headers for one cookie applies.
	header := r.w.Header()
	header["Set-Cookie"] = slices.DeleteFunc(header["Set-Cookie"], func(line string) bool { return strings.HasPrefix(line, c.Name+"=") })
	http.SetCookie(r.w, c)
}
