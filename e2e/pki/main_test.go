//go:build accept && linux

// Package pki tests the PKI engine on real processes, with Vault's CLI, OpenSSL and nginx.
package pki

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

type fields = map[string]any

// data has the response fields that the tests use.
type data struct {
	Certificate, CSR string
	PrivateKey       string   `json:"private_key"`
	IssuingCA        string   `json:"issuing_ca"`
	CAChain          []string `json:"ca_chain"`
	Serial           string   `json:"serial_number"`
	Imported         []string `json:"imported_issuers"`
	Keys             []string
	LeaseID          string `json:"-"`
}

func (d data) pair() (tls.Certificate, error) {
	return tls.X509KeyPair([]byte(d.Certificate+"\n"+strings.Join(d.CAChain, "\n")), []byte(d.PrivateKey))
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func parse(text string) *x509.Certificate {
	block, _ := pem.Decode([]byte(text))
	return must(x509.ParseCertificate(block.Bytes))
}

// ca is a cluster with a root and the role "web" at pki/.
type ca struct {
	*harness.Cluster
	t    *testing.T
	web  *http.Client
	root string
}

func startCA(t *testing.T, nodes int) *ca {
	c := &ca{Cluster: harness.Start(t, harness.Options{Nodes: nodes}), t: t}
	c.web = harness.HTTPS(t, string(c.Config().CA))
	c.write("sys/mounts/pki", fields{"type": "pki"})
	c.root = c.write("pki/root/generate/internal", fields{"common_name": "Root", "issuer_name": "root", "key_type": "ec"}).Certificate
	c.write("pki/roles/web", fields{"allowed_domains": "example.com", "allow_subdomains": true, "key_type": "ec", "ttl": "1h"})
	return c
}

// send makes a request to a node. Only those with a body have a token.
func (c *ca) send(ctx context.Context, n *harness.Node, method, path string, body []byte) ([]byte, error) {
	r := must(http.NewRequestWithContext(ctx, method, n.HTTP()+"/v1/"+path, bytes.NewReader(body)))
	if json.Valid(body) {
		r.Header.Set("X-Vault-Token", c.RootToken)
	}
	w, err := c.web.Do(r)
	if err != nil {
		return nil, err
	}
	defer func() { _ = w.Body.Close() }()
	text, err := io.ReadAll(w.Body)
	if err == nil && w.StatusCode/100 != 2 {
		err = fmt.Errorf("%s %s on %s: %s: %q", method, path, n.ID, w.Status, text)
	}
	return text, err
}

func (c *ca) try(ctx context.Context, n *harness.Node, method, path string, in fields) (data, error) {
	var out struct {
		Data    data
		LeaseID string `json:"lease_id"`
	}
	text, err := c.send(ctx, n, method, path, must(json.Marshal(in)))
	if err == nil && len(text) > 0 {
		err = json.Unmarshal(text, &out)
	}
	out.Data.LeaseID = out.LeaseID
	return out.Data, err
}

func (c *ca) writeAt(n *harness.Node, path string, in fields) data {
	c.t.Helper()
	out, err := c.try(c.t.Context(), n, "POST", path, in)
	if err != nil {
		c.t.Fatal(err)
	}
	return out
}

func (c *ca) write(path string, in fields) data {
	c.t.Helper()
	return c.writeAt(c.Leader(), path, in)
}

func (c *ca) issue() data {
	c.t.Helper()
	return c.write("pki/issue/web", fields{"common_name": "a.example.com"})
}
