package access

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/discovery"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// probeTimeout bounds the wait for a port that a firewall drops.
const probeTimeout = 3 * time.Second

func isURL(address string) bool { return strings.Contains(address, "://") }

func (l *login) byURL() bool { return slices.ContainsFunc(l.addresses, isURL) }

// urlHint continues an error about an address that may be a URL without its scheme.
func (l *login) urlHint() string {
	if len(l.addresses) == 0 || l.byURL() {
		return ""
	}
	if _, _, err := net.SplitHostPort(l.addresses[0]); err != nil {
		return ""
	}
	return fmt.Sprintf("; if %s is the HTTP port, use --addr https://%[1]s", l.addresses[0])
}

// suggestURL recognizes the HTTP port by its response, or by a certificate of another CA.
func (l *login) suggestURL(err error) error {
	e, ok := errors.AsType[*client.Error](err)
	if ok && (strings.Contains(e.Message, "speaks HTTP") || errors.Is(e, client.ErrUnavailable) && strings.Contains(e.Message, "certificate")) {
		return fmt.Errorf("%w%s", err, l.urlHint())
	}
	return err
}

// discover replaces the URL in a config with gRPC addresses. It also replaces the CA, which only
// verifies the URL, with the cluster's.
func discover(c *cobra.Command, config *client.Config) error {
	u, err := url.Parse(config.Addresses[0])
	if err != nil || len(config.Addresses) > 1 || u.Scheme != "https" || u.Hostname() == "" || u.User != nil {
		return cli.Usagef("--addr takes node addresses, or one https URL such as https://vault.example.com:8200")
	}
	if first, _, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/"); first != "" && first != "ui" && first != "v1" {
		return cli.Usagef("the URL in --addr must not have a path")
	}
	cli.Spinner.Start("waiting for the cluster")
	defer cli.Spinner.Stop()
	found, err := fetchDiscovery(c, "https://"+u.Host, config)
	if err != nil {
		return err
	}
	authorities, err := ca.ParseCertificates([]byte(found.CA))
	if err != nil || len(found.Addresses) == 0 {
		return fmt.Errorf("https://%s did not return the addresses and the CA of a Conclave cluster; check the URL", u.Host)
	}
	config.Addresses, config.CA = found.Addresses, client.PEM(found.CA)
	// Behind a load balancer, the nodes' own addresses are often unreachable.
	_, port, _ := net.SplitHostPort(found.Addresses[0])
	if front := net.JoinHostPort(u.Hostname(), port); !slices.Contains(found.Addresses, front) && reachesCluster(c.Context(), front, ca.NewTrust(authorities...)) {
		config.Addresses = []string{front}
	}
	return nil
}

func fetchDiscovery(c *cobra.Command, base string, config *client.Config) (found discovery.Document, err error) {
	settings, err := discoveryTLS(config)
	if err != nil {
		return found, err
	}
	web := &http.Client{
		Transport: &http.Transport{TLSClientConfig: settings, Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true},
		// Only the named host may say which CA receives the credentials.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	web.Timeout, _ = c.Flags().GetDuration("timeout")
	request, err := http.NewRequestWithContext(c.Context(), http.MethodGet, base+discovery.Path, nil)
	if err != nil {
		return found, err
	}
	response, err := web.Do(request)
	if unverified, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return found, fmt.Errorf("cannot verify the certificate of %s (%s); use a hostname that it is served for, and add its CA to the system's trust store or pass it with --ca",
			base, cli.Printable(unverified.Err.Error()))
	}
	if err != nil {
		return found, &client.Error{Reason: client.ErrUnavailable, Message: fmt.Sprintf("cannot reach %s (%v); the URL must name the HTTP port, by default 8200", base, errors.Unwrap(err))}
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return found, fmt.Errorf("%s returned the status %d; check the URL, and upgrade the server if it is older than this command", request.URL, response.StatusCode)
	}
	if json.NewDecoder(io.LimitReader(response.Body, 1<<20)).Decode(&found) != nil {
		return found, fmt.Errorf("%s did not respond like a Conclave cluster; check the URL", base)
	}
	return found, nil
}

func discoveryTLS(config *client.Config) (*tls.Config, error) {
	settings := &tls.Config{MinVersion: tls.VersionTLS12}
	if config.CA != nil {
		var ok bool
		if settings.RootCAs, ok = pemtext.Pool(string(config.CA)); !ok {
			return nil, cli.Usagef("the file of --ca has no certificate in PEM format")
		}
	}
	if len(config.Certificate) > 0 { // the port can require it
		pair, err := pemtext.KeyPair(string(config.Certificate), string(config.Key))
		if err != nil {
			return nil, cli.Usagef("--cert and --key must be a certificate and its key in PEM format")
		}
		settings.Certificates = []tls.Certificate{pair}
	}
	return settings, nil
}

func reachesCluster(ctx context.Context, address string, trust *ca.Trust) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	dialer := tls.Dialer{Config: &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{"h2"},
		InsecureSkipVerify: true, // VerifyConnection checks instead, without hostnames, as the SDK does
		VerifyConnection: func(s tls.ConnectionState) error {
			_, _, err := trust.Verify(s.PeerCertificates, time.Now())
			return err
		},
	}}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

// isPastedURL reports whether the answer at the token prompt is a URL from a person, who can
// answer the questions that follow.
func isPastedURL(c *cobra.Command, answer string) bool { return isURL(answer) && cli.MayAsk(c) }

// byConsoleURL logs in a person who has pasted the address of a console page at the prompt.
func (l *login) byConsoleURL(c *cobra.Command, name, address string) error {
	l.addresses = []string{address}
	if u, err := url.Parse(address); err == nil && l.namespace == "" {
		if rest, isNamespaced := strings.CutPrefix(u.Path, "/ui/@"); isNamespaced {
			dotted, _, _ := strings.Cut(rest, "/")
			l.namespace = strings.ReplaceAll(dotted, ".", "/")
		}
	}
	config, err := l.config(c, name)
	if err != nil {
		return err
	}
	method, err := cli.AskLine(c, "Login method (userpass, ldap or oidc) [userpass]: ")
	how := &client.SavedLogin{Method: cmp.Or(method, "userpass")}
	how.Path = "auth/" + how.Method
	if err == nil && usesPassword(how.Method) {
		how.Username, err = cli.AskLine(c, "Username: ")
	} else if err == nil && how.Method != "oidc" {
		err = cli.Usagef("for another method, use --addr URL and --method")
	}
	if err != nil {
		return err
	}
	return l.finish(c, name, config, how, nil)
}
