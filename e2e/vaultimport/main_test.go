//go:build accept && linux

// Package vaultimport proves that what a real Vault holds works after an import, or is listed with
// the reason.
package vaultimport

import (
	"context"
	"encoding/json"
	"errors"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

type fields = map[string]any

// server answers Vault's HTTP API: the source, or a node of the cluster.
type server struct{ harness.Caller }

// startVault runs a Vault in memory, and returns it with the environment of its own commands.
func startVault(t *testing.T) (*server, []string) {
	v := harness.StartDevVault(t)
	return &server{v.Caller()}, v.Env
}

// api is a node as clients of Vault see it.
func api(c *harness.Cluster) *server {
	return &server{c.HTTP(c.Nodes[0])}
}

// try returns the data or the login of a response.
func (s *server) try(method, path string, input fields) (fields, error) {
	r, err := s.Try(context.Background(), method, path, input)
	return r.Fields(), err
}

func (s *server) must(t *testing.T, method, path string, input fields) fields {
	t.Helper()
	return s.Must(t, method, path, input).Fields()
}

// as is the server for who has logged in.
func (s *server) as(t *testing.T, path string, input fields) *server {
	t.Helper()
	token, _ := s.must(t, "POST", path, input)["client_token"].(string)
	return &server{s.As(token)}
}

// report is what the command prints.
type report struct {
	Copied, Present map[string]int
	Left            []struct{ Path, Reason string }
}

// run runs the command, which must end with 2 if something stays behind.
func run(t *testing.T, c *harness.Cluster, from *server, args ...string) *report {
	t.Helper()
	out, err := c.Try(from.Token+"\n", append([]string{"import", "vault", "--url", from.URL, "-o", "json"}, args...)...)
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
