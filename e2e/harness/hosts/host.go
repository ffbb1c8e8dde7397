//go:build linux

package hosts

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// patience bounds a boot, a shutdown and Await.
const patience = 3 * time.Minute

// Host is a Debian system.
type Host struct {
	Name, Address string
	// Disk is a directory with every file that the host has written to its disk.
	Disk string

	network *Network
	root    string
	// pid is that of systemd, or 0 while the host is off.
	pid int
	off chan struct{}
}

// Add boots a copy of an image.
func (n *Network) Add(name, image string) *Host {
	n.t.Helper()
	dir := filepath.Join(n.dir, name)
	run(n.t, n.step("overlay", image, dir))
	h := n.add(name, filepath.Join(dir, "root"))
	h.Disk = filepath.Join(dir, "upper")
	return h
}

// Layer returns an image for this network, with the changes that prepare makes to another image.
func (n *Network) Layer(image string, prepare func(*Host)) string {
	n.t.Helper()
	h := n.Add(fmt.Sprint("layer", n.hosts), image)
	prepare(h)
	h.Shutdown()
	run(n.t, n.step("umount", h.root))
	return h.Disk + ":" + image
}

func (n *Network) add(name, root string) *Host {
	n.t.Helper()
	n.hosts++
	h := &Host{Name: name, Address: fmt.Sprintf("10.77.0.%d", n.hosts), network: n, root: root}
	run(n.t, n.step("configure", root, name, h.Address))
	run(n.t, n.step("chown", "--reference", root, root+"/etc/hosts"))
	n.t.Cleanup(func() {
		if n.t.Failed() && h.pid != 0 {
			out, _ := h.Try("systemctl --failed --no-legend; journalctl --boot --no-hostname | sed -n '/ conclave\\[\\|fail/Ip' | tail -n 40")
			n.t.Logf("The log of %s ends with:\n%s", name, out)
		}
	})
	h.Boot()
	return h
}

// Boot starts a host that is off, and waits until systemd has no more units to start.
func (h *Host) Boot() {
	t := h.network.t
	t.Helper()
	var console strings.Builder
	c, off := h.network.step("boot", h.root, h.Name), make(chan struct{})
	c.Stdout, c.Stderr, h.off = &console, &console, off
	must(t, c.Start())
	go func() {
		_ = c.Wait()
		close(off)
	}()
	testwait.Within(t, patience, func() error {
		select {
		case <-off:
			t.Fatalf("%s did not boot:\n%s", h.Name, &console)
		default:
		}
		pid, _ := grandchild(c.Process.Pid)
		if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", pid)); string(name) != "systemd\n" {
			return fmt.Errorf("systemd has not started on %s", h.Name)
		}
		h.pid = pid
		return nil
	})
	h.Await(`[[ $(timeout 30 systemctl is-system-running --wait) =~ running|degraded ]] || { systemctl list-jobs; false; }`)
}

// Shutdown stops the services, and then the host.
func (h *Host) Shutdown() {
	h.network.t.Helper()
	const poweroff = syscall.Signal(38) // SIGRTMIN+4
	h.stop(poweroff)
}

// Crash kills all processes of the host. Unlike a power loss, it keeps writes that were not synced.
func (h *Host) Crash() {
	h.network.t.Helper()
	h.stop(syscall.SIGKILL)
}

// Reboot is Shutdown and Boot.
func (h *Host) Reboot() {
	h.network.t.Helper()
	h.Shutdown()
	h.Boot()
}

func (h *Host) stop(signal syscall.Signal) {
	t := h.network.t
	t.Helper()
	if h.pid == 0 {
		t.Fatalf("%s is already off", h.Name)
	}
	must(t, syscall.Kill(h.pid, signal))
	testwait.Within(t, patience, func() error {
		select {
		case <-h.off:
			return nil
		default:
		}
		// At its end, systemd pauses all processes. An nsenter pauses with its child, and the
		// kernel keeps the host until that nsenter has continued and reaped it.
		_ = exec.Command("pkill", "-CONT", "--parent", strconv.Itoa(os.Getpid()), "--exact", "nsenter").Run()
		return fmt.Errorf("%s did not stop", h.Name)
	})
	h.pid = 0
}

// Command returns the process that runs a Bash script as root, for a caller that needs its streams.
func (h *Host) Command(ctx context.Context, script string) *exec.Cmd {
	c := exec.CommandContext(ctx, "nsenter", "--target", strconv.Itoa(h.pid), "--all", "bash", "--norc", "-e", "-o", "pipefail", "-c", "cd; umask 022; "+script)
	c.Env = []string{"HOME=/root", "LANG=C.UTF-8", "DEBIAN_FRONTEND=noninteractive", "PATH=/usr/local/bin:/usr/sbin:/usr/bin"}
	return c
}

func (h *Host) execute(script, input string) (string, error) {
	if h.pid == 0 {
		return "", fmt.Errorf("%s is off", h.Name)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Minute)
	defer cancel()
	c := h.Command(ctx, script)
	c.Stdin, c.WaitDelay = strings.NewReader(input), time.Minute
	out, err := c.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s# %s\n%s%w", h.Name, script, out, err)
	}
	return strings.TrimSpace(string(out)), err
}

// Try runs a Bash script as root in its home directory, up to its first failure, and returns both
// of its outputs. They must contain the wanted strings.
func (h *Host) Try(script string, want ...string) (string, error) {
	out, err := h.execute(script, "")
	for _, w := range want {
		if err == nil && !strings.Contains(out, w) {
			err = fmt.Errorf("%s# %s\n%s\nThe output lacks %q", h.Name, script, out, w)
		}
	}
	return out, err
}

// Run is Try that fails the test.
func (h *Host) Run(script string, want ...string) string {
	h.network.t.Helper()
	out, err := h.Try(script, want...)
	must(h.network.t, err)
	return out
}

// Await repeats Try until it succeeds.
func (h *Host) Await(script string, want ...string) {
	h.network.t.Helper()
	testwait.Within(h.network.t, patience, func() error {
		_, err := h.Try(script, want...)
		return err
	})
}

// Write creates a file and its directory.
func (h *Host) Write(path, content string) {
	h.network.t.Helper()
	_, err := h.execute(fmt.Sprintf("mkdir -p '%s'; cat >'%s'", filepath.Dir(path), path), content)
	must(h.network.t, err)
}

// Upload copies a file of this machine to the host.
func (h *Host) Upload(from, to string) {
	h.network.t.Helper()
	content, err := os.ReadFile(from)
	must(h.network.t, err)
	h.Write(to, string(content))
}
