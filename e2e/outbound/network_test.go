//go:build accept && linux

// Package outbound tests a cluster whose only way out is an HTTP proxy.
package outbound

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/seal/sealtest"
)

// world has a cluster and its services in two network namespaces without a link. One port of the
// cluster's namespace leads to tinyproxy in the other.
type world struct {
	*harness.Cluster
	t               *testing.T
	inside, outside *wan.Site
	ca              *testca.Pair
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func lastSite(t *testing.T, names ...string) *wan.Site {
	n, err := wan.New(names...)
	if err != nil {
		t.Skipf("needs root and network namespaces: %v", err)
	}
	t.Cleanup(func() { _ = n.Close() })
	return n.Sites[len(names)-1]
}

func newWorld(t *testing.T) *world {
	if _, err := exec.LookPath("tinyproxy"); err != nil {
		t.Skip("needs tinyproxy (Debian package tinyproxy-bin)")
	}
	w := &world{t: t, inside: lastSite(t, "inside"), outside: lastSite(t, "unused", "outside"), ca: testca.New(t, "services")}
	password := rand.Text()
	// The proxy resolves localhost to an address in its own namespace.
	block := fmt.Sprintf("outbound_proxy {\nurl = %q\nusername = \"node\"\npassword_file = %q\ndirect = [%q]\nresolves = [\"localhost\"]\n}",
		"http://"+w.startProxy(password), sealtest.File(t, password), w.inside.Address(0)+"/24")
	env := []string{
		"SSL_CERT_FILE=" + sealtest.File(t, w.ca.PEM()), "HTTPS_PROXY=http://node:" + password + "@" + w.proxyAddress(), "NO_PROXY=" + w.inside.Address(0) + "/24",
	}
	w.Cluster = harness.New(t, harness.Options{
		Places: slices.Repeat([]harness.Place{{Site: w.inside}}, 3),
		Configure: func(n *harness.Node) {
			n.Configure(block)
			n.Env = append(n.Env, env...)
		},
	})
	w.CommandEnv = env
	return w
}

func (w *world) proxyAddress() string { return w.inside.Address(200) + ":3128" }

func (w *world) startProxy(password string) (address string) {
	const own = "127.0.0.1:3128"
	ctx := w.t.Context()
	proxy := exec.CommandContext(ctx, "tinyproxy", "-d", "-c", sealtest.File(w.t, "Port 3128\nListen 127.0.0.1\nTimeout 60\nBasicAuth node ", password, "\n"))
	if err := w.outside.Do(proxy.Start); err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = proxy.Wait() })
	testwait.Eventually(w.t, func() error {
		conn, err := w.outside.Dial(ctx, own)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	door := must(w.inside.Listen(w.proxyAddress()))
	w.t.Cleanup(func() { _ = door.Close() })
	pipe := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go func() {
		for client, err := door.Accept(); err == nil; client, err = door.Accept() {
			if server, err := w.outside.Dial(ctx, own); err == nil {
				go pipe(server, client)
				go pipe(client, server)
			}
		}
	}()
	return w.proxyAddress()
}

// serveAt returns the URL of a new server.
func (w *world) serveAt(site *wan.Site, scheme, address string, handler http.HandlerFunc) string {
	l := must(site.Listen(address))
	if scheme == "https" {
		pair := w.ca.Issue(x509.Certificate{
			IPAddresses: []net.IP{l.Addr().(*net.TCPAddr).IP}, DNSNames: []string{"localhost"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		})
		l = tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{pair.Certificate.Raw}, PrivateKey: pair.Key}}})
	}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(l) }()
	w.t.Cleanup(func() { _ = server.Close() })
	return scheme + "://" + strings.Replace(l.Addr().String(), "127.0.0.1", "localhost", 1)
}

func (w *world) serve(handler http.HandlerFunc) string {
	return w.serveAt(w.outside, "https", w.outside.Address(1)+":0", handler)
}

// publish gives a stand-in an address behind the proxy.
func (w *world) publish(address, ca string) string {
	roots, front := x509.NewCertPool(), httputil.NewSingleHostReverseProxy(must(url.Parse(address)))
	roots.AppendCertsFromPEM([]byte(ca))
	front.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}
	return w.serve(front.ServeHTTP)
}

// client returns a client in the cluster's namespace.
func (w *world) client(certificates ...tls.Certificate) *http.Client {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(w.Config().CA)
	return &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{RootCAs: roots, Certificates: certificates}, DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) { return w.inside.Dial(ctx, address) },
	}}
}

// run runs a command line, with more arguments that can contain spaces.
func (w *world) run(line string, more ...string) string {
	w.t.Helper()
	out, err := w.Try("", append(strings.Fields(line), more...)...)
	if err != nil {
		w.t.Fatal(err)
	}
	return strings.TrimSpace(out)
}

// login logs in at each node.
func (w *world) login(method, body string, certificates ...tls.Certificate) {
	w.t.Helper()
	for _, n := range w.Nodes {
		w.request(http.MethodPost, n.HTTP()+"/v1/auth/"+method+"/login", body, certificates...)
	}
}

func (w *world) request(method, address, body string, certificates ...tls.Certificate) {
	w.t.Helper()
	r := must(http.NewRequestWithContext(w.t.Context(), method, address, strings.NewReader(body)))
	if status, text, err := cloud.Send(w.client(certificates...).Transport, r); status != http.StatusOK {
		w.t.Fatalf("%s: %d %s, %v", r.URL.Path, status, text, err)
	}
}

func (w *world) await(what string, done func() bool) {
	w.t.Helper()
	testwait.Eventually(w.t, func() error {
		if !done() {
			return errors.New("waiting for " + what)
		}
		return nil
	})
}
