//go:build linux

package web_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/randpass"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server/devcluster"
	"github.com/conclave-secrets/conclave/setup/demo"
	"github.com/conclave-secrets/conclave/web"
)

type fields = map[string]any

const (
	checkout = "payments/checkout/"
	database = checkout + "prod/database"
)

// world is a running cluster.
type world struct {
	*testing.T
	*devcluster.Cluster
	operator *client.Client
	// password is that of everybody whom addPerson creates.
	password string
	tokens   map[string]string
	// authority has issued the certificate of fixedURL, if the world has one.
	authority *testca.Pair
}

func newWorld(t *testing.T, nodes int) *world {
	return startWorld(t, devcluster.Options{Nodes: clienttest.Addresses(nodes), UI: true})
}

const fixedHost, fixedURL = "console.localhost", "https://" + fixedHost + ":8200"

// newWorldWithURL has the settings that setup writes for a console with a trusted certificate.
func newWorldWithURL(t *testing.T) *world {
	authority, nodes, file := testca.New(t, "Company CA"), clienttest.Addresses(1), filepath.Join(t.TempDir(), "tls.pem")
	own := authority.Issue(x509.Certificate{DNSNames: []string{fixedHost}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	if err := os.WriteFile(file, []byte(own.PEM()+own.KeyPEM()), 0o600); err != nil {
		t.Fatal(err)
	}
	nodes[0].Listen.TLSCertFile, nodes[0].Listen.TLSNames = file, &[]string{fixedHost}
	w := startWorld(t, devcluster.Options{Nodes: nodes, UIURL: fixedURL})
	w.authority = authority
	return w
}

func startWorld(t *testing.T, o devcluster.Options) *world {
	o.Dir, o.Logger = t.TempDir(), slog.New(slog.NewJSONHandler(t.Output(), nil))
	c, err := devcluster.Start(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Stop() })
	return &world{t, c, clienttest.Connect(t, c.Config), randpass.New(), map[string]string{}, nil}
}

func (w *world) withExampleCompany() *world {
	w.check(demo.Fill(w.Context(), w.Config))
	w.awaitFindings(4)
	return w
}

// awaitFindings waits for the leader, which files reports in the background.
func (w *world) awaitFindings(want int) {
	testwait.Eventually(w.T, func() error {
		if n := len(pluck(w.read("sys/findings")["findings"], "id")); n < want {
			return fmt.Errorf("%d of %d findings are filed", n, want)
		}
		return nil
	})
}

func (w *world) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) callAs(c *client.Client, verb, path string, in any) (out fields) {
	w.Helper()
	text, err := c.Call(w.Context(), verb, path, in)
	if err != nil {
		w.Fatalf("%s %s: %v", verb, path, err)
	}
	if len(text) > 0 {
		w.check(json.Unmarshal(text, &out))
	}
	return out
}

func (w *world) read(path string) fields {
	w.Helper()
	return w.callAs(w.operator, "read", path, nil)
}

func (w *world) write(path string, in fields) fields {
	w.Helper()
	return w.callAs(w.operator, "write", path, in)
}

func (w *world) secret(name string) fields {
	w.Helper()
	return w.read("secret/data/" + name)["data"].(fields)
}

// allow returns rules, given pairs of a path and its capabilities.
func allow(pairs ...string) (rules string) {
	for pair := range slices.Chunk(pairs, 2) {
		rules += fmt.Sprintf("path %q { capabilities = [\"%s\"] }\n", pair[0], strings.ReplaceAll(pair[1], " ", `", "`))
	}
	return rules
}

const everything = "create read update patch delete list sudo"

func (w *world) withToken(token string) *client.Client {
	config := w.Config
	config.Certificate, config.Key, config.Token = nil, nil, token
	return clienttest.Connect(w.T, config)
}

// addPerson creates a user and an entity, and logs in. Any rules become a policy of the same name.
func (w *world) addPerson(name, rules string) *client.Client {
	w.Helper()
	if w.read("sys/auth")["userpass/"] == nil {
		w.write("sys/auth/userpass", fields{"type": "userpass"})
	}
	user := fields{"password": w.password}
	if rules != "" {
		w.write("sys/policies/acl/"+name, fields{"policy": rules})
		user["token_policies"] = name
	}
	w.write("auth/userpass/users/"+name, user)
	entity := w.write("identity/entity", fields{"name": name})["id"]
	w.write("identity/entity-alias", fields{"name": name, "canonical_id": entity, "mount_accessor": w.read("sys/auth/userpass")["accessor"]})
	w.tokens[name] = w.callAs(w.withToken(""), "write", "auth/userpass/login/"+name, fields{"password": w.password})["client_token"].(string)
	return w.withToken(w.tokens[name])
}

func (w *world) console(node int) string { return w.Vault[node] + "/ui/" }

// local is "conclave ui" for the operator, who confirms every signature.
func (w *world) local() (entry string, ended <-chan error) {
	l, err := web.Listen(w.operator.Conn(), "", 0)
	w.check(err)
	result := make(chan error, 1)
	go func() {
		defer close(result)
		result <- l.Serve(w.Context(), func(ctx context.Context, id string) error {
			o, err := w.operator.BreakGlass().Order(ctx, id)
			if err == nil {
				_, err = w.operator.BreakGlass().Approve(ctx, o.Statement)
			}
			return err
		})
	}()
	w.Cleanup(func() { <-result })
	return l.URL(), result
}

func (w *world) visitor(base string) *visitor {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(w.Config.CA)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		if _, port, ok := strings.Cut(address, ".localhost:"); ok { // as in browsers
			address = "127.0.0.1:" + port
		}
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	w.Cleanup(transport.CloseIdleConnections)
	return newVisitor(w.T, base, transport)
}

func (w *world) signIn(name string) *visitor {
	w.Helper()
	return w.visitor(w.console(0)).withToken(w.tokens[name]) // checking a password is slow
}

func (w *world) asRoot() *visitor { return w.visitor(w.console(0)).withToken(w.RootToken) }
