package access

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// callbackPort is Vault's, which identity providers are set up for.
const callbackPort = "8250"

// patience is how long a person may take at the identity provider.
const patience = 10 * time.Minute

// loginByBrowser lets a person prove who they are to an identity provider. Their browser comes back
// to a listener of this command, with a code that the cluster exchanges. At is the path of the
// method. Fields are role and, as in Vault, port and skip_browser.
func loginByBrowser(c *cobra.Command, cluster *client.Client, at string, fields map[string]any) (*conclavev1.LoginResponse, error) {
	port, role := callbackPort, ""
	for name, into := range map[string]*string{"port": &port, "role": &role} {
		if text, ok := fields[name].(string); ok {
			*into = text
		}
	}
	listener, err := listenForBrowser(c, port, fields["port"] != nil)
	if err != nil {
		return nil, err
	}
	_, port, _ = net.SplitHostPort(listener.Addr().String())
	nonce, page := rand.Text(), new(conclavev1.OIDCAuthURLResponse)
	request := &conclavev1.OIDCAuthURLRequest{Role: role, RedirectUri: "http://localhost:" + port + "/oidc/callback", ClientNonce: nonce}
	if err := cli.Request(c.Context(), cluster, "write", at+"/oidc/auth_url", request, page); err != nil {
		return nil, errors.Join(err, listener.Close())
	}
	if page.State != nil { // the role selects the flow
		_ = listener.Close()
		return loginByDevice(c, cluster, at, nonce, page)
	}
	fmt.Fprintf(c.ErrOrStderr(), "Complete the login in your browser. If it does not open, visit:\n\n    %s\n\n", page.AuthUrl)
	if fields["skip_browser"] == "true" {
		fmt.Fprintf(c.ErrOrStderr(), "If the browser is on another machine, forward port %s, or use a role with callback_mode=device.\n", port)
	} else if strings.HasPrefix(page.AuthUrl, "https://") || strings.HasPrefix(page.AuthUrl, "http://") {
		cli.OpenBrowser(page.AuthUrl)
	}
	cli.Spinner.Start("waiting for your browser")
	code, state, err := comeBack(c.Context(), listener, page.AuthUrl)
	if err != nil {
		return nil, err
	}
	input, err := json.Marshal(map[string]string{"code": code, "state": state, "client_nonce": nonce})
	if err != nil {
		return nil, err
	}
	return cluster.Auth().Login(c.Context(), &conclavev1.LoginRequest{Path: at + "/oidc/callback", Input: input, AcceptMfa: true})
}

// listenForBrowser takes a free port instead of one in use, unless the person has named that.
// Providers should accept any port of the loopback address (RFC 8252, 7.3).
func listenForBrowser(c *cobra.Command, port string, named bool) (net.Listener, error) {
	l, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", port))
	if err != nil && !named {
		cli.Warn(c, "port "+port+" is in use, so the callback uses a free port; if the identity provider rejects it, pass an allowed port with port=PORT")
		l, err = net.Listen("tcp", "127.0.0.1:0")
	}
	if err != nil {
		return nil, fmt.Errorf("cannot listen for the OIDC callback on port %s; choose another with port=PORT: %w", port, err)
	}
	return l, nil
}

// comeBack waits for the browser to bring what the provider says. Other pages can send browsers
// here too, so only the state that belongs to this login counts.
func comeBack(ctx context.Context, l net.Listener, address string) (code, state string, err error) {
	page, err := url.Parse(address)
	if err != nil {
		return "", "", errors.Join(err, l.Close())
	}
	state = page.Query().Get("state")
	back := make(chan url.Values, 1)
	server := &http.Server{ReadHeaderTimeout: 10 * time.Second, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q := r.URL.Query()
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		if r.URL.Path != "/oidc/callback" || q.Get("state") != state {
			http.NotFound(w, r)
			return
		}
		text := "You can close this page and return to the terminal."
		if q.Get("code") == "" {
			text = "The identity provider rejected the login. See the terminal for details."
		}
		_, _ = fmt.Fprintf(w, "<!doctype html><title>Conclave</title><p>%s</p>", html.EscapeString(text))
		select {
		case back <- q:
		default: // the page was loaded again
		}
	})}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(l) }()
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	select {
	case q := <-back:
		if code = q.Get("code"); code == "" {
			err = fmt.Errorf("the identity provider rejected the login: %s", cli.Printable(strings.TrimSpace(q.Get("error")+" "+q.Get("error_description"))))
		}
		ending, end := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
		defer end()
		_ = server.Shutdown(ending) // the browser gets its page
		<-failed
	case err = <-failed:
	case <-ctx.Done():
		err = errors.Join(errors.New("timed out waiting for the browser login"), server.Close())
		<-failed
	}
	return code, state, err
}
