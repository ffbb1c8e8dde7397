//go:build accept && linux

// Package vaultimport proves that what a real Vault holds works after an import, or is listed with
// the reason.
package vaultimport

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

type fields = map[string]any

// server answers Vault's HTTP API: the source, or a node of the cluster.
type server struct {
	address, token string
	client         *http.Client
}

// startVault runs a Vault in memory, and returns it with the environment of its own commands.
func startVault(t *testing.T) (*server, []string) {
	v := harness.StartDevVault(t)
	return &server{v.Address, v.Token, &http.Client{Timeout: time.Minute}}, v.Env
}

// api is a node as clients of Vault see it.
func api(t *testing.T, c *harness.Cluster) *server {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(c.Config().CA)
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}}
	t.Cleanup(transport.CloseIdleConnections)
	return &server{c.Nodes[0].HTTP(), c.RootToken, &http.Client{Transport: transport, Timeout: time.Minute}}
}

// try makes a request, and returns the data or the login of the answer.
func (s *server) try(method, path string, input fields) (fields, error) {
	body, err := json.Marshal(input)
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequest(method, s.address+"/v1/"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("X-Vault-Token", s.token)
	a, err := s.client.Do(r)
	if err != nil {
		return nil, err
	}
	defer func() { _ = a.Body.Close() }()
	text, err := io.ReadAll(a.Body)
	if err != nil || a.StatusCode/100 != 2 {
		return nil, errors.Join(err, fmt.Errorf("%s %s answers %d: %s", method, path, a.StatusCode, text))
	}
	var answer struct{ Data, Auth fields }
	if len(text) > 0 {
		err = json.Unmarshal(text, &answer)
	}
	if answer.Auth != nil {
		return answer.Auth, err
	}
	return answer.Data, err
}

func (s *server) must(t *testing.T, method, path string, input fields) fields {
	t.Helper()
	out, err := s.try(method, path, input)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// as is the server for who has logged in.
func (s *server) as(t *testing.T, path string, input fields) *server {
	t.Helper()
	token, _ := s.must(t, "POST", path, input)["client_token"].(string)
	return &server{s.address, token, s.client}
}

// report is what the command prints.
type report struct {
	Copied, Present map[string]int
	Left            []struct{ Path, Reason string }
}

// run runs the command, which must end with 2 if something stays behind.
func run(t *testing.T, c *harness.Cluster, from *server, args ...string) *report {
	t.Helper()
	out, err := c.Try(from.token+"\n", append([]string{"import", "vault", "--addr", from.address, "-o", "json"}, args...)...)
	r := new(report)
	if parsed := json.Unmarshal([]byte(out), r); parsed != nil {
		t.Fatal(errors.Join(parsed, err))
	}
	failed, _ := errors.AsType[*exec.ExitError](err)
	if len(r.Left) == 0 && err != nil || len(r.Left) > 0 && (failed == nil || failed.ExitCode() != 2 || !strings.Contains(err.Error(), "cannot be imported")) {
		t.Fatalf("the command leaves %v behind and ends with %v", r.Left, err)
	}
	return r
}

// imported runs an import after a dry run, which must tell the same.
func imported(t *testing.T, c *harness.Cluster, from *server) *report {
	t.Helper()
	dry := run(t, c, from, "--dry-run")
	r := run(t, c, from)
	if d := cmp.Diff(dry, r); d != "" {
		t.Errorf("a dry run tells something else than the import:\n%s", d)
	}
	return r
}
