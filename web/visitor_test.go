//go:build linux

package web_test

import (
	"bytes"
	"cmp"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	xhtml "golang.org/x/net/html"
)

// visitor is a browser without scripts.
type visitor struct {
	*testing.T
	base   string
	client *http.Client
	header http.Header
}

func newVisitor(t *testing.T, base string, transport http.RoundTripper) *visitor {
	jar, _ := cookiejar.New(nil)
	return &visitor{t, base, &http.Client{Transport: transport, Jar: jar}, http.Header{}}
}

func (v *visitor) withToken(token string) *visitor {
	v.Helper()
	v.get("sign-in?method=token").submit("Sign in", "token", token).shows("Overview")
	return v
}

type document struct {
	*visitor
	*http.Response
	source string
	root   *xhtml.Node
	took   time.Duration
}

func (v *visitor) get(address string) *document { return v.send(http.MethodGet, address, nil) }

func (v *visitor) resolve(address string) *url.URL {
	base, _ := url.Parse(v.base)
	target, err := base.Parse(address)
	if err != nil {
		v.Fatal(err)
	}
	return target
}

func (v *visitor) send(method, address string, form url.Values) *document {
	v.Helper()
	r, _ := http.NewRequestWithContext(v.Context(), method, v.resolve(address).String(), strings.NewReader(form.Encode()))
	r.Header, r.Host = v.header.Clone(), cmp.Or(v.header.Get("Host"), r.Host)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	start := time.Now()
	response, err := v.client.Do(r)
	if err != nil {
		v.Fatal(err)
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		v.Fatal(err)
	}
	d := &document{visitor: v, Response: response, source: string(body), took: time.Since(start)}
	d.root, _ = xhtml.Parse(bytes.NewReader(body))
	return d
}

func elements(within *xhtml.Node, tags ...string) (all []*xhtml.Node) {
	for n := range within.Descendants() {
		if n.Type == xhtml.ElementNode && slices.Contains(tags, n.Data) {
			all = append(all, n)
		}
	}
	return all
}

// attribute returns the name of an attribute that is present without a value.
func attribute(n *xhtml.Node, name string) string {
	for _, a := range n.Attr {
		if a.Key == name && (name == "checked" || name == "selected") {
			return name
		} else if a.Key == name {
			return a.Val
		}
	}
	return ""
}

func textOf(n *xhtml.Node) string {
	var text strings.Builder
	for d := range n.Descendants() {
		if d.Type == xhtml.TextNode {
			text.WriteString(d.Data)
		}
	}
	return text.String()
}

func (d *document) text() string { return strings.Join(strings.Fields(textOf(d.root)), " ") }

func (d *document) shows(texts ...string) *document {
	d.Helper()
	for _, text := range texts {
		if !strings.Contains(d.text(), text) {
			d.Fatalf("%s lacks %q: %s", d.Request.URL, text, d.text())
		}
	}
	return d
}

func (d *document) hides(texts ...string) *document {
	d.Helper()
	for _, text := range texts {
		if strings.Contains(d.source, text) {
			d.Errorf("%s contains %q: %s", d.Request.URL, text, d.text())
		}
	}
	return d
}

func (d *document) hasStatus(want int) *document {
	d.Helper()
	if d.StatusCode != want {
		d.Errorf("%s has the status %d, want %d: %s", d.Request.URL, d.StatusCode, want, d.text())
	}
	return d
}

// column returns the cells under a heading, from all pages of a table.
func (d *document) column(name string) (cells []string) {
	for _, cell := range elements(d.root, "td") {
		if attribute(cell, "data-label") == name {
			cells = append(cells, strings.TrimSpace(textOf(cell)))
		}
	}
	if strings.Contains(d.source, `rel="next"`) {
		cells = append(cells, d.follow("Next page").column(name)...)
	}
	return cells
}

// control returns the last link or button with a text.
func (d *document) control(tag, text string) *xhtml.Node {
	d.Helper()
	for _, n := range slices.Backward(elements(d.root, tag)) {
		if strings.TrimSpace(textOf(n)) == text && attribute(n, "aria-disabled") == "" || attribute(n, "aria-label") == text {
			return n
		}
	}
	d.Fatalf("%s has no enabled control %q: %s", d.Request.URL, text, d.text())
	return nil
}

func (d *document) follow(text string) *document {
	d.Helper()
	return d.get(attribute(d.control("a", text), "href"))
}

// submit presses a button, after filling in pairs of a field's name or label and its value.
func (d *document) submit(text string, pairs ...string) *document {
	d.Helper()
	button, typed := d.control("button", text), map[string]string{}
	for pair := range slices.Chunk(pairs, 2) {
		typed[pair[0]] = pair[1]
	}
	values := url.Values{"do": {attribute(button, "value")}}
	for form := range button.Ancestors() {
		if form.Data != "form" {
			continue
		}
		for _, n := range elements(form, "input", "textarea", "select") {
			name, value := attribute(n, "name"), initialValue(n)
			given, isGiven := typed[cmp.Or(attribute(n, "aria-label"), name)]
			if attribute(n, "type") == "checkbox" && given != value && (isGiven || attribute(n, "checked") == "") {
				continue
			}
			if isGiven {
				value = given
			}
			if attribute(n, "type") == "text" { // as in browsers
				value = strings.NewReplacer("\r", "", "\n", "").Replace(value)
			}
			values.Add(name, value)
		}
	}
	return d.send(http.MethodPost, cmp.Or(attribute(button, "formaction"), d.Request.URL.String()), values)
}

func initialValue(n *xhtml.Node) (value string) {
	if n.Data != "select" {
		return attribute(n, "value") + textOf(n)
	}
	for i, option := range elements(n, "option") {
		if i == 0 || attribute(option, "selected") != "" {
			value = attribute(option, "value")
		}
	}
	return value
}

func pageName(address string) string {
	name, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(address, "/ui/"), "."), "?")
	return name
}

// crawl follows links from the given pages, to at most so many addresses of each page.
func (v *visitor) crawl(each int, queue ...string) (all []*document) {
	seen, visits := map[string]bool{}, map[string]int{}
	for ; len(queue) > 0; queue = queue[1:] {
		address := queue[0]
		if address == "" || address[0] == '/' || seen[address] || visits[pageName(address)] == each {
			continue
		}
		if target := v.resolve(address).String(); !strings.HasPrefix(target, v.base) {
			v.Fatalf("a link leaves the console: %s", target)
		}
		seen[address] = true
		visits[pageName(address)]++
		d := v.get(address)
		all = append(all, d)
		for _, a := range elements(d.root, "a") {
			queue = append(queue, attribute(a, "href"))
		}
	}
	return all
}
