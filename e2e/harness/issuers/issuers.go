//go:build linux

// Package issuers starts the programs that the recipes in examples/rotators are for, on loopback,
// each with one credential. All but SSH are for tests at full size.
package issuers

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// ErrRejected is the issuer's own rejection of a credential, as opposed to an outage.
var ErrRejected = errors.New("the issuer rejects the credential")

// awkward is part of passwords and names, which must stay text.
const awkward = `'"$(false)&%41+\#`

// Issuer is one credential at a running program.
type Issuer struct {
	*Server
	// Recipe is a file in Recipes. Its Environment and Arguments are NAME=VALUE.
	Recipe                 string
	Environment, Arguments []string
	// Value and ID are the first credential. ID is empty unless it changes with the value.
	Value, ID string
	// Login uses a credential, without the recipe.
	Login func(value, id string) error
	// Keys returns the permissions of each key that the issuer lists for the account.
	Keys func() []string
}

// Recipes returns the directory of the recipes.
func Recipes() string { return filepath.Join(harness.Root(), "examples", "rotators") }

// Path returns the variable PATH=... for a worker that runs the issuers' recipes.
func Path(all ...*Issuer) string {
	path := "PATH=/usr/bin:/bin"
	for _, i := range all {
		path += ":" + filepath.Dir(i.command[0])
	}
	return path
}

// Server is a program that stops with the test.
type Server struct {
	Address, Dir string

	t            testing.TB
	command, env []string
	process      *exec.Cmd
}

func newServer(t testing.TB) *Server {
	s := &Server{t: t, Address: testnet.Reserve() + ".1:7300", Dir: t.TempDir()}
	s.env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + s.Dir}
	t.Cleanup(func() {
		s.Stop()
		if log, _ := os.ReadFile(s.path("output")); t.Failed() {
			t.Logf("%v:\n%s", s.command, log[max(0, len(log)-1500):])
		}
	})
	return s
}

// Start starts the program again after Stop, and waits until it listens.
func (s *Server) Start() {
	s.t.Helper()
	log, err := os.Create(s.path("output"))
	s.must(err)
	defer log.Close()
	x := exec.Command(s.command[0], s.command[1:]...)
	x.Dir, x.Env, x.Stdout, x.Stderr = s.Dir, s.env, log, log
	x.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	s.must(x.Start())
	s.process = x
	testwait.Within(s.t, 3*time.Minute, func() error {
		conn, err := net.Dial("tcp", s.Address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
}

// Stop kills the program.
func (s *Server) Stop() {
	if s.process != nil {
		_, _ = syscall.Kill(-s.process.Process.Pid, syscall.SIGKILL), s.process.Wait()
		s.process = nil
	}
}

func (s *Server) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *Server) path(name string) string { return filepath.Join(s.Dir, name) }

func (s *Server) write(name, text string) string {
	s.must(os.WriteFile(s.path(name), []byte(text), 0o600))
	return s.path(name)
}

func (s *Server) run(program string, args ...string) []byte {
	s.t.Helper()
	x := exec.Command(program, args...)
	x.Dir, x.Env = s.Dir, s.env
	out, err := x.CombinedOutput()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s", program, err, out)
	}
	return out
}

// request sends JSON or a form. Without a user, the password is a bearer token. Status 401 is
// ErrRejected.
func (s *Server) request(method, path, user, password, body string, out any) error {
	r, err := http.NewRequest(method, "http://"+s.Address+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	r.Close = true
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if strings.HasPrefix(body, "{") {
		r.Header.Set("Content-Type", "application/json")
	}
	if user != "" {
		r.SetBasicAuth(user, password)
	} else if password != "" {
		r.Header.Set("Authorization", "Bearer "+password)
	}
	response, err := (&http.Client{Timeout: time.Minute}).Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	switch {
	case response.StatusCode == http.StatusUnauthorized:
		return fmt.Errorf("%w: %s", ErrRejected, text)
	case response.StatusCode >= 300:
		return fmt.Errorf("%s %s: %s: %s", method, path, response.Status, text)
	case err != nil || out == nil:
		return err
	}
	return json.Unmarshal(text, out)
}

func find(t testing.TB, program, pkg string) string {
	path, err := exec.LookPath(program)
	if err != nil {
		t.Skipf("needs %s (Debian package %s)", filepath.Base(program), pkg)
	}
	return path
}

func says(err error, text string) bool { return err != nil && strings.Contains(err.Error(), text) }
