//go:build accept && linux

package teamyear

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/transport/grpcapi"
	"github.com/conclave-secrets/conclave/transport/mtls"
	"github.com/conclave-secrets/conclave/transport/vaulthttp"
)

// cluster is one node with both APIs, whose network is in memory. Its own requests have the root
// token.
type cluster struct {
	*scenario.Incident
	// bank stands in for a database.
	bank    *scenario.Bank
	vault   http.Handler
	config  client.Config
	clients map[string]*client.Client
	// tokens are those of the current step, by person or app.
	tokens map[string]string
}

func newCluster(t *testing.T) *cluster {
	staff := coretest.Directory("staff", false)
	staff.Routes[0].People, staff.Auth.DirectoryNames = true, true
	bank := &scenario.Bank{Accounts: map[string]string{}}
	s := scenario.New(t, staff, userpass.WeakEngine(), bank.Engine()).Unseal()
	c := &cluster{bank: bank, Incident: &scenario.Incident{Stage: s.By(s.Init.RootToken)}, clients: map[string]*client.Client{}, tokens: map[string]string{}}
	c.Alice, c.Bob = c.approver("alice"), c.approver("bob")
	c.Write("sys/breakglass/settings", `{"approvers": [{"name": "alice"}, {"name": "bob"}], "threshold": 2}`)
	c.Write("sys/auth/staff", `{"type": "staff"}`)
	c.Write("sys/auth/approle", `{"type": "approle"}`)
	c.serve()
	return c
}

func (c *cluster) ok(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}

// approver has a certificate that lasts the year.
func (c *cluster) approver(name string) *scenario.Approver {
	key, err := ca.NewKey()
	c.ok(err)
	request, err := ca.Request(key)
	c.ok(err)
	in := &conclavev1.IssueCertificateRequest{Name: name, Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request, TtlSeconds: 365 * 86400}
	own := c.By("")
	own.Operator = scenario.Certificate(c, c.Must(engine.Write, "sys/certificates", in).(*conclavev1.IssueCertificateResponse).Certificate)
	return &scenario.Approver{Stage: own, Key: key}
}

func (c *cluster) serve() {
	issuer, err := ca.New("testcluster", time.Now())
	c.ok(err)
	key, err := ca.NewKey()
	c.ok(err)
	request, err := ca.Request(key)
	c.ok(err)
	node := ca.Subject{Cluster: issuer.Cluster(), Role: ca.Node, Name: "n1", Incarnation: 1}
	der, _, err := issuer.Issue(request, ca.Terms{Subject: node, Now: time.Now(), TTL: day})
	c.ok(err)
	identity := mtls.New(scenario.Certificate(c, issuer.Certificate()), tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: scenario.Certificate(c, der)})
	ready, logger := func() bool { return true }, slog.New(slog.DiscardHandler)
	c.vault = &vaulthttp.Server{Core: c.Core, Identity: identity, Ready: ready, Logger: logger}
	api := &grpcapi.Server{Core: c.Core, Identity: identity, Ready: ready, Logger: logger, Confirm: func(context.Context) error { return nil }}
	listener, done := bufconn.Listen(1<<20), make(chan error)
	go func() { done <- api.Run(c.Context(), listener) }()
	c.Cleanup(func() { c.ok(<-done) })
	c.config = client.Config{
		Addresses: []string{"127.0.0.1:1"}, CA: ca.EncodeCertificates(issuer.Certificate()),
		Dial: func(ctx context.Context, _ string) (net.Conn, error) { return listener.DialContext(ctx) },
	}
}

// token logs a person in, once in a step.
func (c *cluster) token(who string) string {
	if c.tokens[who] == "" {
		c.tokens[who], _ = c.By("").Login("staff", `{"name": "`+who+`"}`)
	}
	return c.tokens[who]
}

func (c *cluster) as(who string) *scenario.Stage { return c.By(c.token(who)) }

func (c *cluster) sdk(who string) *client.Client {
	if c.token(who); c.clients[who] == nil {
		config := c.config
		config.TokenSource = func() (string, error) { return c.tokens[who], nil }
		sdk, err := client.New(config)
		c.ok(err)
		c.Cleanup(func() { _ = sdk.Close() })
		c.clients[who] = sdk
	}
	return c.clients[who]
}

// vaultRequest sends a request for the KV mount to the Vault API, and returns the response's body.
// A request that waits for approval has failed.
func (c *cluster) vaultRequest(who, method, path string, input any) (string, error) {
	var body bytes.Buffer
	if input != nil {
		c.ok(json.NewEncoder(&body).Encode(input))
	}
	r, w := httptest.NewRequest(method, "https://localhost/v1/secret/"+path, &body), httptest.NewRecorder()
	if r.Header.Set("X-Vault-Token", c.token(who)); method == http.MethodPatch {
		r.Header.Set("Content-Type", "application/merge-patch+json")
	}
	c.vault.ServeHTTP(w, r)
	response := w.Body.String()
	if w.Code >= http.StatusInternalServerError {
		c.Errorf("%s %s: %d %s", method, path, w.Code, response)
	}
	if w.Code >= http.StatusMultipleChoices || strings.Contains(response, `"wrap_info":{`) {
		return response, fmt.Errorf("%s %s: %d %s", method, path, w.Code, response)
	}
	return response, nil
}

// http is vaultRequest for the data of a secret, and must succeed.
func (c *cluster) http(who, method, path string, data map[string]any) string {
	c.Helper()
	var input any
	if data != nil {
		input = map[string]any{"data": data}
	}
	response, err := c.vaultRequest(who, method, "data/"+path, input)
	c.ok(err)
	return response
}

// runJob runs a job for some virtual time, which passes only while the job is idle.
func (c *cluster) runJob(name string, d time.Duration) {
	defer c.RunJobs(name)()
	<-time.After(d)
}

// settle lets orders proceed, and stores the recent reads.
func (c *cluster) settle() {
	c.runJob("breakglass", time.Second)
	if !c.Services.Readers.HandOver(c.Context()) {
		c.Fatal("the readers were not stored")
	}
}
