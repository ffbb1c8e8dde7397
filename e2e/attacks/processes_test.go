//go:build accept && linux

package attacks

import (
	"errors"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testfile"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// The certificates of a cluster that was off for long have expired, and it cannot renew them while
// it is sealed.
func TestClusterThatWasOffForLong(t *testing.T) {
	t.Parallel()
	c := harness.New(t, harness.Options{Nodes: 1, Build: harness.Build{Instrumented: true}})
	n := c.Nodes[0]
	n.SetClock(-60 * 24 * time.Hour)
	c.Init()
	n.Stop()
	n.SetClock(0)
	n.Start()
	shares := strings.Join(c.Shares[:3], "\n") + "\n"
	testwait.Eventually(t, func() error {
		_, err := c.Try(shares, "operator", "unseal")
		if err == nil {
			t.Fatal("a node with an expired certificate is trusted")
		}
		if !strings.Contains(err.Error(), "--expired") {
			return err
		}
		return nil
	})
	c.Run(shares, "operator", "unseal", "--expired")
	n.AwaitReady()
	testwait.Eventually(t, func() error { _, err := c.Try("", "kv", "list", "secret"); return err })
}

// A node that has lost its disk is not taken for what it was, and neither is its old disk when it
// turns up again.
func TestWipedNode(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	n3 := c.Nodes[2]
	old := n3.Dir + ".old"
	swap := func(away string) {
		n3.Kill()
		if err := os.Rename(n3.Dir, away); err != nil {
			t.Fatal(err)
		}
	}
	swap(old)
	if err := os.Mkdir(n3.Dir, 0o700); err != nil {
		t.Fatal(err)
	}
	n3.Start()
	n3.AwaitSetup()
	if _, err := c.Try("", "operator", "join-token", "n3"); err == nil || !strings.Contains(err.Error(), "is already a member") {
		t.Errorf("a wiped node gets a token for its old id: %v", err)
	}
	c.Run("", "operator", "remove", "n3", "--yes")
	c.Run(c.Run("", "operator", "join-token", "n3"), "operator", "join", "--data-dir", n3.Dir)
	n3.AwaitReady()
	c.AwaitVoters() // until then the cluster counts on the vote of the old disk

	swap(n3.Dir + ".new")
	if err := os.Rename(old, n3.Dir); err != nil {
		t.Fatal(err)
	}
	n3.Start()
	testwait.Within(t, 2*time.Minute, func() error {
		for _, n := range c.Nodes[:2] {
			if b, err := os.ReadFile(n.Log); err == nil && strings.Contains(string(b), "the node n3 was removed") {
				return nil
			}
		}
		return errors.New("no node refuses the old disk by name")
	})
	if status, _, err := n3.Get("/readyz"); err == nil && status == http.StatusOK {
		t.Error("the old disk is back in service")
	}
}

// A careless environment makes no file readable, and the process shows its memory to nobody.
func TestProcessKeepsToItself(t *testing.T) {
	mask := syscall.Umask(0)
	defer syscall.Umask(mask)
	c := harness.Start(t, harness.Options{Nodes: 1})
	n := c.Nodes[0]
	err := filepath.WalkDir(n.Dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if info, err := d.Info(); err == nil && info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has the mode %v", path, info.Mode())
		}
		return nil
	})
	if err != nil {
		t.Error(err)
	}
	limits, err := os.ReadFile("/proc/" + strconv.Itoa(n.PID()) + "/limits")
	if err != nil || !strings.Contains(strings.Join(strings.Fields(string(limits)), " "), "Max core file size 0 0") {
		t.Errorf("core dumps are not forbidden: %v", err)
	}
	for _, page := range []string{"/debug/pprof/", "/debug/vars", "/debug/pprof/heap"} {
		if status, _, err := n.Get(page); err != nil || status != http.StatusNotFound {
			t.Errorf("%s: %d, %v", page, status, err)
		}
	}
	if os.Geteuid() != 0 {
		t.Skip("needs root, to run a node as another user")
	}
	const nobody = 65534
	as := func(name string, args ...string) *exec.Cmd {
		x := exec.Command(name, args...)
		x.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}, Pdeathsig: syscall.SIGKILL}
		x.Dir, x.Env = "/", []string{"PATH=" + os.Getenv("PATH")}
		return x
	}
	// spied starts a program and tells whether another one of the same user can look into it.
	spied := func(x *exec.Cmd, ready func() bool) bool {
		if err := x.Start(); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = x.Process.Kill(); _ = x.Wait() }()
		testwait.Eventually(t, func() error {
			if !ready() {
				return errors.New("the program does not start")
			}
			return nil
		})
		return as("cat", "/proc/"+strconv.Itoa(x.Process.Pid)+"/environ").Run() == nil
	}
	if !spied(as("sleep", "100"), func() bool { return true }) {
		t.Fatal("this machine keeps all processes apart, so nothing is shown")
	}
	binary, config, data := publish(t, c, nobody)
	if spied(as(binary, "server", "--config", config), func() bool { _, err := os.Stat(data + "/setup.sock"); return err == nil }) {
		t.Error("whoever runs as the same user can look into the memory of a node")
	}
}

// publish puts the binary and a configuration where another user can run them.
func publish(t *testing.T, c *harness.Cluster, uid int) (binary, config, data string) {
	t.Helper()
	dir, err := os.MkdirTemp("", "conclave-nobody-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	binary, config, data = dir+"/conclave", dir+"/conclave.hcl", dir+"/data"
	b, err := os.ReadFile(harness.Binary(t, harness.Build{}))
	address := strings.TrimSuffix(c.Nodes[0].Address, ".1") + ".9"
	text := `node_id = "n9"
data_dir = "` + data + `"
advertise = "` + address + `"
listen {
  http = "` + address + `:8200"
  api = "` + address + `:8210"
  peer = "` + address + `:8211"
  gossip = "` + address + `:8212"
  telemetry = "` + address + `:8213"
}
`
	if err := errors.Join(err, os.Chmod(dir, 0o755), testfile.Write(binary, b, 0o755), os.WriteFile(config, []byte(text), 0o644),
		os.Mkdir(data, 0o700), os.Chown(data, uid, uid)); err != nil {
		t.Fatal(err)
	}
	return binary, config, data
}
