//go:build linux

// Package hosts boots Debian hosts with systemd as PID 1. Each host has its own users, processes,
// mounts and network, and reaches only the other hosts of its test. The machine that runs the test
// needs root, but no running systemd.
package hosts

import (
	"bufio"
	"crypto/rand"
	_ "embed"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

//go:embed hosts.sh
var script string

// Network is a set of hosts. Their processes, mounts and control groups are removed after the test.
type Network struct {
	t           *testing.T
	dir, cgroup string
	// pid is the first process of the namespaces that contain the hosts.
	pid   int
	hosts int
}

func requirePrograms(t *testing.T) {
	t.Helper()
	testsize.FullOnly(t, "it boots Debian hosts")
	if os.Geteuid() != 0 {
		t.Skip("needs root, to boot Debian hosts")
	}
	for program, from := range map[string]string{"debootstrap": "debootstrap", "systemd-nspawn": "systemd-container", "ip": "iproute2", "pgrep": "procps"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s (Debian package %s)", program, from)
		}
	}
}

// NewNetwork returns a network without hosts. It skips a short test.
func NewNetwork(t *testing.T) *Network {
	t.Helper()
	requirePrograms(t)
	n := &Network{t: t, dir: t.TempDir(), cgroup: "conclave-test-" + rand.Text()}
	var stderr strings.Builder
	c := exec.Command("bash", "-c", script, "hosts.sh", "network")
	c.Env, c.Stderr = append(os.Environ(), "CGROUP="+n.cgroup), &stderr
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // Ctrl-C must not interrupt the cleanup
	stdin, err := c.StdinPipe()
	must(t, err)
	stdout, err := c.StdoutPipe()
	must(t, err)
	must(t, c.Start())
	t.Cleanup(func() {
		_ = stdin.Close()
		if err := c.Wait(); err != nil || n.pid == 0 {
			t.Errorf("the network failed: %v\n%s", err, &stderr)
		}
	})
	_, err = bufio.NewReader(stdout).ReadString('\n')
	must(t, err)
	n.pid, err = grandchild(c.Process.Pid)
	must(t, err)
	return n
}

// Cgroup returns the name of the control group that contains the hosts.
func (n *Network) Cgroup() string { return n.cgroup }

// step returns a command for a function of hosts.sh, in the network's namespaces.
func (n *Network) step(args ...string) *exec.Cmd {
	c := exec.Command("nsenter", append([]string{"--target", strconv.Itoa(n.pid), "--mount", "--net", "--pid", "bash", "-c", script, "hosts.sh"}, args...)...)
	c.Env = append(os.Environ(), "CGROUP="+n.cgroup)
	return c
}

func grandchild(pid int) (int, error) {
	for range 2 {
		out, err := exec.Command("pgrep", "--parent", strconv.Itoa(pid)).Output()
		if err == nil {
			pid, err = strconv.Atoi(strings.TrimSpace(string(out)))
		}
		if err != nil {
			return 0, fmt.Errorf("finding a child process: %w", err)
		}
	}
	return pid, nil
}

func run(t *testing.T, c *exec.Cmd) {
	t.Helper()
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
