//go:build accept && linux

// Package transit tests the transit engine against Vault, its clients and published test vectors,
// and through failures of nodes.
package transit

import (
	"bytes"
	"encoding/base64"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

type fields = map[string]any

// server has a transit mount, and speaks Vault's HTTP API.
type server struct {
	harness.Caller
	name string
	// dir is where its clients run, with env.
	dir string
	env []string
	// cluster is nil for Vault.
	cluster *harness.Cluster
}

func startConclave(t *testing.T) *server {
	c, dir := harness.Start(t, harness.Options{Profile: harness.Production, Nodes: 1}), t.TempDir()
	ca := write(t, dir, "ca.pem", c.Config().CA)
	s := &server{name: "Conclave", Caller: c.HTTP(c.Nodes[0]), dir: dir, cluster: c}
	s.env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "VAULT_ADDR=" + s.URL, "VAULT_TOKEN=" + s.Token, "VAULT_CACERT=" + ca}
	mountTransit(t, s.Caller, "transit")
	return s
}

// mountTransit adds a mount whose keys inherit its labels.
func mountTransit(t *testing.T, c harness.Caller, path string) {
	c.Must(t, "write", "sys/mounts/"+path, fields{"type": "transit"})
	c.Must(t, "write", "sys/labels/"+path, fields{"owner": "shop", "environment": "prod"})
}

func startVault(t *testing.T) *server {
	v := harness.StartDevVault(t)
	s := &server{name: "Vault", Caller: v.Caller()}
	s.Must(t, "POST", "sys/mounts/transit", fields{"type": "transit"})
	return s
}

func (s *server) post(t *testing.T, path string, input fields) fields {
	t.Helper()
	return s.Must(t, "POST", "transit/"+path, input).Fields()
}

func (s *server) get(t *testing.T, path string) fields {
	t.Helper()
	return s.Must(t, "GET", "transit/"+path, nil).Fields()
}

func (s *server) command(t *testing.T, program string, args ...string) *exec.Cmd {
	x := exec.CommandContext(t.Context(), program, args...)
	x.Dir, x.Env, x.SysProcAttr = s.dir, s.env, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return x
}

// run runs a client of the server, and returns its standard output.
func (s *server) run(t *testing.T, program string, args ...string) string {
	t.Helper()
	var stderr bytes.Buffer
	x := s.command(t, program, args...)
	x.Stderr = &stderr
	out, err := x.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", filepath.Base(program), args[0], err, &stderr)
	}
	return string(out)
}

func write(t *testing.T, dir, name string, data []byte) string {
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func b64(s string) string { return base64.StdEncoding.EncodeToString([]byte(s)) }
