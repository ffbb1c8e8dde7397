//go:build accept && linux

// Package transit tests the transit engine against Vault, its clients and published test vectors,
// and through failures of nodes.
package transit

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

type fields = map[string]any

// server has a transit mount, and speaks Vault's HTTP API.
type server struct {
	name, address, token string
	web                  *http.Client
	// dir is where its clients run, with env.
	dir string
	env []string
	// cluster is nil for Vault.
	cluster *devcluster.Cluster
}

func startConclave(t *testing.T) *server {
	c, dir := clienttest.Start(t, 1), t.TempDir()
	ca := write(t, dir, "ca.pem", c.Config.CA)
	s := &server{name: "Conclave", address: c.Vault[0], token: c.RootToken, web: harness.HTTPS(t, string(c.Config.CA)), dir: dir, cluster: c}
	s.env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + dir, "VAULT_ADDR=" + s.address, "VAULT_TOKEN=" + s.token, "VAULT_CACERT=" + ca}
	s.must(t, "POST", "sys/mounts/transit", fields{"type": "transit"})
	return s
}

func startVault(t *testing.T) *server {
	v := harness.StartDevVault(t)
	s := &server{name: "Vault", address: v.Address, token: v.Token, web: new(http.Client)}
	s.must(t, "POST", "sys/mounts/transit", fields{"type": "transit"})
	return s
}

func (s *server) try(method, path string, input fields) (fields, error) {
	body, _ := json.Marshal(input)
	r, err := http.NewRequest(method, s.address+"/v1/"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Header.Set("X-Vault-Token", s.token)
	response, err := s.web.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || response.StatusCode/100 != 2 {
		return nil, &statusError{response.StatusCode, fmt.Sprintf("%s %s at %s: %.300s", method, path, s.name, text)}
	}
	var envelope struct{ Data fields }
	if len(text) > 0 {
		err = json.Unmarshal(text, &envelope)
	}
	return envelope.Data, err
}

type statusError struct {
	status int
	text   string
}

func (e *statusError) Error() string { return fmt.Sprint(e.status, " ", e.text) }

func (s *server) must(t *testing.T, method, path string, input fields) fields {
	t.Helper()
	out, err := s.try(method, path, input)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func (s *server) post(t *testing.T, path string, input fields) fields {
	t.Helper()
	return s.must(t, "POST", "transit/"+path, input)
}

func (s *server) get(t *testing.T, path string) fields {
	t.Helper()
	return s.must(t, "GET", "transit/"+path, nil)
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
