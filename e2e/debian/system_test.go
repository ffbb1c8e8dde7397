//go:build accept && linux

// Package debian installs the Debian package on a disposable copy of this system.
package debian

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// system is an overlay of the root file system with its own mounts, network and processes. Nothing
// that runs in it changes the host.
type system struct {
	t   *testing.T
	pid int
}

func needsRootAndTools(t *testing.T) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root, to install the package in an overlay of the system")
	}
	for program, from := range map[string]string{"dpkg": "dpkg", "ip": "iproute2", "nsenter": "util-linux", "setpriv": "util-linux", "systemd-analyze": "systemd"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s, from the Debian package %s", program, from)
		}
	}
}

// boot returns a system that has a directory of packages at /mnt.
func boot(t *testing.T, packages string) *system {
	t.Helper()
	var stderr strings.Builder
	c := exec.CommandContext(t.Context(), "bash", "testdata/enter", t.TempDir(), packages)
	c.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWPID}
	c.Stderr = &stderr
	if _, err := c.StdinPipe(); err != nil { // closes even if the test is killed
		t.Fatal(err)
	}
	stdout, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	if line, _ := bufio.NewReader(stdout).ReadString('\n'); line != "ready\n" {
		err := c.Wait()
		t.Fatalf("the overlay was not set up: %v\n%s", err, &stderr)
	}
	s := &system{t, c.Process.Pid}
	t.Cleanup(func() { _ = c.Wait() }) // all its processes are killed with the first
	return s
}

// try runs a command line as root in the system and returns both of its outputs.
func (s *system) try(line string) (string, error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Minute)
	defer cancel()
	c := exec.CommandContext(ctx, "nsenter", "--target", strconv.Itoa(s.pid), "--mount", "--net", "--pid", "--root", "--wd",
		"bash", "--norc", "-e", "-o", "pipefail", "-c", "test -e /conclave-package-test; cd /; "+line)
	c.Env = []string{"HOME=/root", "XDG_CONFIG_HOME=/tmp/operator", "DEBIAN_FRONTEND=noninteractive", "PATH=/usr/local/sbin:/usr/sbin:/usr/bin:/sbin:/bin"}
	c.WaitDelay = time.Minute
	out, err := c.CombinedOutput()
	return string(out), err
}

// check runs a command line that must succeed and print some strings.
func (s *system) check(line string, want ...string) error {
	out, err := s.try(line)
	if err != nil {
		return fmt.Errorf("%s: %w\n%s", line, err, out)
	}
	for _, w := range want {
		if !strings.Contains(out, w) {
			return fmt.Errorf("%s did not print %q:\n%s", line, w, out)
		}
	}
	return nil
}

// run is check that fails the test.
func (s *system) run(line string, want ...string) {
	s.t.Helper()
	if err := s.check(line, want...); err != nil {
		log, _ := s.try("tail -n 20 /tmp/server.log")
		s.t.Fatalf("%v\nThe log of the server ends with:\n%s", err, log)
	}
}

// await repeats check until it passes.
func (s *system) await(line string, want ...string) {
	s.t.Helper()
	testwait.Within(s.t, 2*time.Minute, func() error { return s.check(line, want...) })
}
