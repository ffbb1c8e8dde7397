//go:build linux

// Package kube runs a Kubernetes node with real pods, without a container engine.
//
// The node has namespaces of its own and no route out of them. On the host, it creates a temporary
// directory and an empty cgroup, and removes both. CPU and memory limits are not enforced.
package kube

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// NodeIP is the address at which pods reach the programs that Node.Command starts.
const NodeIP = "10.244.0.1"

// patience is the deadline for anything that Kubernetes does.
const patience = 5 * time.Minute

//go:embed node.sh
var script []byte

// Node is a running Kubernetes node.
type Node struct {
	// Home is the working directory and the home directory of commands.
	Home string

	dir string
	// first is the ID, on the host, of the node's first process.
	first string
	env   []string
	ctx   context.Context
}

// Start starts a node that has Image, Busybox and the given image archives. The node stops when the
// test ends. The tests of a checkout run one node at a time, so Start may wait for another test.
func Start(t testing.TB, images ...string) *Node {
	t.Helper()
	testsize.FullOnly(t, "it needs a Kubernetes node")
	path := programs(t)
	conclave := harness.Binary(t, harness.Build{})
	lockCheckout(t)
	dir, err := os.MkdirTemp("/tmp", "conclave-kube-") // TMPDIR could be below a directory that the node hides
	check(t, err)
	ctx, cancel := context.WithCancel(context.Background())
	n := &Node{dir: dir, Home: filepath.Join(dir, "home"), ctx: ctx}
	t.Cleanup(func() { n.removeFiles(t) })
	for _, name := range []string{"home", "log", "bin"} {
		check(t, os.Mkdir(filepath.Join(dir, name), 0o700))
	}
	check(t, os.Symlink(conclave, filepath.Join(dir, "bin", "conclave")))
	check(t, os.WriteFile(filepath.Join(dir, "node.sh"), script, 0o600))
	n.env = []string{
		"PATH=" + filepath.Join(dir, "bin") + ":" + path, "HOME=" + n.Home, "KUBECONFIG=" + filepath.Join(dir, "kubeconfig"), "LC_ALL=C",
	}
	n.boot(t, append([]string{n.busyboxImage(t), n.productImage(t, conclave)}, images...))
	t.Cleanup(func() {
		if t.Failed() {
			n.describe(t)
		}
		cancel()
	})
	return n
}

func (n *Node) boot(t testing.TB, images []string) {
	t.Helper()
	log, err := os.Create(filepath.Join(n.dir, "log", "node"))
	check(t, err)
	defer log.Close()
	const enter = `echo $$ >"$0/cgroup.procs" && exec unshare --net --mount --uts --ipc --cgroup --pid --fork --kill-child --mount-proc bash node.sh "$@"`
	c := exec.Command("bash", append([]string{"-c", enter, newCgroup(t)}, images...)...)
	c.Dir, c.Env, c.Stdout, c.Stderr, c.SysProcAttr = n.dir, n.env, log, log, &syscall.SysProcAttr{Setsid: true}
	// The node also stops if this process dies and the pipe closes.
	stdin, err := c.StdinPipe()
	check(t, err)
	check(t, c.Start())
	exited := make(chan struct{})
	go func() {
		defer close(exited)
		_ = c.Wait()
	}()
	t.Cleanup(func() { // the first process takes all others along, and with them all mounts and links
		_ = stdin.Close()
		_ = c.Process.Kill()
		<-exited
	})
	testwait.Within(t, 3*patience, func() error {
		select {
		case <-exited:
			text, _ := os.ReadFile(log.Name())
			t.Fatalf("the Kubernetes node did not start:\n%s", text)
		default:
		}
		_, err := os.Stat(filepath.Join(n.dir, "ready"))
		return err
	})
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", c.Process.Pid))
	check(t, err)
	n.first = strings.TrimSpace(string(children))
}

// newCgroup creates the cgroup that is the root of the node's cgroup namespace.
func newCgroup(t testing.TB) string {
	t.Helper()
	mount, err := exec.Command("findmnt", "-nft", "cgroup2", "-o", "TARGET").Output()
	if err != nil {
		t.Skip("needs a mounted cgroup2 file system")
	}
	own, err := os.ReadFile("/proc/self/cgroup")
	check(t, err)
	_, path, _ := strings.Cut("\n"+string(own), "\n0::")
	path, _, _ = strings.Cut(path, "\n")
	dir := filepath.Join(strings.TrimSpace(string(mount)), path, fmt.Sprintf("conclave-kube-%08x", crc32.ChecksumIEEE([]byte(harness.Root()))))
	check(t, os.MkdirAll(dir, 0o755)) // a killed test leaves it behind
	t.Cleanup(func() { testwait.Within(t, patience, func() error { return removeCgroup(dir) }) })
	return dir
}

// removeCgroup fails until the last process has exited.
func removeCgroup(root string) error {
	var dirs []string
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() {
			dirs = append(dirs, path)
		}
		return err
	})
	for _, dir := range slices.Backward(dirs) {
		err = errors.Join(err, os.Remove(dir))
	}
	return err
}

// lockCheckout waits until no other test runs a node, which needs 750 MB and much of a CPU.
func lockCheckout(t testing.TB) {
	t.Helper()
	f, err := os.Open(harness.Root())
	check(t, err)
	t.Cleanup(func() { _ = f.Close() })
	check(t, syscall.Flock(int(f.Fd()), syscall.LOCK_EX))
}

// removeFiles keeps only the logs of a failed test.
func (n *Node) removeFiles(t testing.TB) {
	if !t.Failed() {
		check(t, os.RemoveAll(n.dir))
		return
	}
	entries, _ := os.ReadDir(n.dir)
	for _, e := range entries {
		if e.Name() != "log" {
			check(t, os.RemoveAll(filepath.Join(n.dir, e.Name())))
		}
	}
	t.Logf("the logs of Kubernetes and its pods are in %s/log", n.dir)
}

func (n *Node) describe(t testing.TB) {
	out, _ := n.Try("", "bash", "-c", `cp -rL /var/log/pods "$0/"; kubectl get events -A >"$0/events"; kubectl get pods -A`, filepath.Join(n.dir, "log"))
	t.Logf("the pods at the end:\n%s", out)
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
