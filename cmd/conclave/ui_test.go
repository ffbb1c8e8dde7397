package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/cookiejar"
	"os"
	"strings"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// consoleBrowser opens the file that "conclave ui" hands over, saves the first page, and signs out.
func consoleBrowser() {
	info, err := os.Stat(os.Args[1])
	cli.Must(err)
	redirect, err := os.ReadFile(os.Args[1])
	cli.Must(err)
	_, address, _ := strings.Cut(strings.TrimSuffix(string(redirect), `">`), "url=")
	jar, _ := cookiejar.New(nil)
	browser := &http.Client{Jar: jar, Transport: &http.Transport{DialContext: func(ctx context.Context, _, host string) (net.Conn, error) {
		_, port, _ := net.SplitHostPort(host)
		return new(net.Dialer).DialContext(ctx, "tcp", "127.0.0.1:"+port)
	}}}
	response, err := browser.Get(address)
	cli.Must(err)
	page, err := io.ReadAll(response.Body)
	cli.Must(errors.Join(err, os.WriteFile("page.html", fmt.Appendf(page, "mode %o", info.Mode()), 0o600)))
	_, err = browser.PostForm(response.Request.URL.JoinPath("sign-out").String(), nil)
	cli.Must(err)
}
