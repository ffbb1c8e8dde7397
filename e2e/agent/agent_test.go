//go:build accept && linux

// Package agent tests `conclave agent` as a process, and beside `vault agent`.
package agent

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// site is a cluster, and a directory in memory that all users can read.
type site struct {
	*testing.T
	cluster  *harness.Cluster
	operator *client.Client
	dir      string
	binary   string
	// connection is a cluster block for the root token.
	connection string
}

func newSite(t *testing.T) *site { return newSiteOf(t, harness.Build{}) }

func newSiteOf(t *testing.T, node harness.Build) *site {
	dir := memoryDirectory(t)
	s := &site{T: t, cluster: harness.Start(t, harness.Options{Nodes: 1, Build: node}), dir: dir, binary: harness.Binary(t, harness.Build{})}
	s.operator = s.cluster.Client()
	s.must(os.Chmod(dir, 0o755))
	s.connection = fmt.Sprintf("cluster {\naddresses = [%q]\nca_file = \"ca.crt\"\ntoken_file = \"token\"\n}\n", s.cluster.Nodes[0].API())
	s.save("ca.crt", string(s.cluster.Config().CA))
	s.save("token", s.cluster.RootToken)
	return s
}

func memoryDirectory(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "conclave-agent-")
	if err != nil {
		t.Skip("needs a writable tmpfs at /dev/shm")
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}

// in returns the site for a subtest.
func (s site) in(t *testing.T) *site {
	s.T = t
	return &s
}

func (s *site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) path(name ...string) string { return filepath.Join(s.dir, filepath.Join(name...)) }

// save writes a file that all users can read, and returns its path.
func (s *site) save(name, text string) string {
	s.Helper()
	s.must(errors.Join(os.WriteFile(s.path(name), []byte(text), 0o600), os.Chmod(s.path(name), 0o644)))
	return s.path(name)
}

func (s *site) write(path string, input any) {
	s.Helper()
	_, err := s.operator.Call(s.Context(), "write", path, input)
	s.must(err)
}

func (s *site) await(file, want string) {
	s.Helper()
	testwait.Eventually(s, func() error {
		got, err := os.ReadFile(file)
		if err == nil && string(got) != want {
			err = fmt.Errorf("%s contains %.80q, not %.80q", file, got, want)
		}
		return err
	})
}

// start runs a process until the test ends, or until stop sends a signal and returns how it exited.
func (s *site) start(x *exec.Cmd) (stop func(syscall.Signal) error) {
	s.Helper()
	if x.SysProcAttr == nil {
		x.SysProcAttr = new(syscall.SysProcAttr)
	}
	x.SysProcAttr.Pdeathsig, x.Stderr = syscall.SIGKILL, s.Output()
	s.must(x.Start())
	wait := sync.OnceValue(x.Wait)
	stop = func(signal syscall.Signal) error {
		_ = x.Process.Signal(signal) // it may have exited
		return wait()
	}
	s.Cleanup(func() { _ = stop(syscall.SIGKILL) })
	return stop
}

// vaultAgent returns the command for a `vault agent` with a token and further configuration. It
// runs in a directory of the site.
func (s *site) vaultAgent(name, address, token, config string) *exec.Cmd {
	s.must(os.Mkdir(s.path(name), 0o700))
	file := s.save(name+".hcl", fmt.Sprintf(`vault {
  address = %q
  ca_cert = %q
}
auto_auth {
  method "token_file" {
    config = { token_file_path = %q }
  }
}
%s`, address, s.path("ca.crt"), s.save(name+".token", token), config))
	x := exec.CommandContext(s.Context(), harness.VaultProgram(s), "agent", "-config", file, "-log-level", "warn")
	x.Dir, x.Env = s.path(name), []string{"HOME=" + s.path(name), "PATH=" + os.Getenv("PATH")}
	return x
}
