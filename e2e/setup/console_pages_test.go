//go:build accept && linux

package setup

import (
	"context"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/net/html"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// browse keeps the text of each page that links lead to from the first page of "conclave ui". Of
// the pages that differ only in their parameters' values, it reads one for each environment and
// variable.
func (r *reader) browse(terminal string) {
	x, link := r.terminal(terminal), ""
	x.run("conclave ui --no-browser </dev/null &>~/ui &")
	testwait.Eventually(r.t, func() error {
		output := x.run("cat ~/ui || true")
		if link = regexp.MustCompile(`http://\S+`).FindString(output); link == "" {
			return fmt.Errorf("no link in %q", output)
		}
		return nil
	})
	jar, _ := cookiejar.New(nil)
	// Browsers take each name below localhost for the loopback address, without a lookup.
	loopback := &http.Transport{DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
		_, port, _ := net.SplitHostPort(address)
		return new(net.Dialer).DialContext(ctx, network, "127.0.0.1:"+port)
	}}
	defer loopback.CloseIdleConnections()
	browser, seen := &http.Client{Jar: jar, Transport: loopback}, map[string]bool{}
	for queue := []string{link}; len(queue) > 0; queue = queue[1:] {
		response, err := browser.Get(queue[0])
		if err != nil {
			r.t.Fatal(err)
		}
		page, err := html.Parse(response.Body)
		_ = response.Body.Close()
		at := response.Request.URL
		if err != nil || response.StatusCode != http.StatusOK {
			r.t.Errorf("the console links %s to %s, which has the status %d: %v", terminal, at.RequestURI(), response.StatusCode, err)
		}
		if !strings.HasPrefix(response.Header.Get("Content-Type"), "text/html") {
			continue
		}
		text, links := contentOf(page)
		r.shown = append(r.shown, shown{terminal + " at " + at.RequestURI(), text})
		base, _ := at.Parse("/ui/") // as in each page's head
		for _, href := range links {
			if next, err := base.Parse(href); err == nil && next.Host == at.Host && !seen[kindOf(next)] {
				seen[kindOf(next)], queue = true, append(queue, next.String())
			}
		}
	}
	if len(seen) < 20 {
		r.t.Errorf("%s found only these pages: %v", terminal, slices.Collect(maps.Keys(seen)))
	}
}

func kindOf(page *url.URL) string {
	q := page.Query()
	return page.Path + "?" + strings.Join(slices.Sorted(maps.Keys(q)), "&") + " " + q.Get("env") + " " + q.Get("name")
}

// contentOf returns a line for each text of a page, including its tooltips.
func contentOf(page *html.Node) (text string, links []string) {
	var b strings.Builder
	for n := range page.Descendants() {
		if n.Type == html.TextNode && n.Parent.Data != "script" {
			b.WriteString(n.Data + "\n")
		}
		for _, a := range n.Attr {
			if n.Data == "a" && a.Key == "href" && !strings.HasPrefix(a.Val, "#") {
				links = append(links, a.Val)
			} else if slices.Contains([]string{"title", "placeholder", "aria-label"}, a.Key) {
				b.WriteString(a.Val + "\n")
			}
		}
	}
	return b.String(), links
}
