//go:build linux

package harness

import (
	"context"
	"encoding/binary"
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

	"github.com/conclave-secrets/conclave/e2e/harness/lossyfs"
	"github.com/conclave-secrets/conclave/internal/testsupport/instrument"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Node is a `conclave server` process with a data directory and an address of its own.
type Node struct {
	ID string
	// Address is its IP address; the ports are the usual ones.
	Address string
	// Place is where it runs; without a site, in the machine's own network.
	Place
	// Dir is its data directory.
	Dir string
	// Disk is the disk under Dir if Options.Lossy is set.
	Disk *lossyfs.Disk
	// Log has what the process has written to its outputs, over all its lives.
	Log string
	// Env is added to the environment at the next Start.
	Env []string

	t      testing.TB
	binary string
	// balancer is an address that clients may reach it by as well: see Cluster.Balanced.
	balancer string
	config   string
	clock    string
	process  *os.Process
	ended    chan struct{} // closed when the process has ended; state is then set
	state    *os.ProcessState
}

// API is where clients reach the node.
func (n *Node) API() string { return n.Address + ":8210" }

// HTTP is where clients of Vault's API reach it.
func (n *Node) HTTP() string { return "https://" + n.Address + ":8200" }

// Peer is where other nodes reach it.
func (n *Node) Peer() string { return n.Address + ":8211" }

// Telemetry is the URL of its metrics and health.
func (n *Node) Telemetry() string { return "http://" + n.Address + ":8213" }

func (n *Node) configure() error {
	n.config = filepath.Join(filepath.Dir(n.Log), n.ID+".hcl")
	return os.WriteFile(n.config, fmt.Appendf(nil, `node_id   = %q
data_dir  = %q
advertise = %q
names     = [%[4]q]
listen {
  http      = "%[3]s:8200"
  api       = "%[3]s:8210"
  peer      = "%[3]s:8211"
  gossip    = "%[3]s:8212"
  telemetry = "%[3]s:8213"
}
`, n.ID, n.Dir, n.Address, n.balancer), 0o600)
}

// ConfigFile is the path of the configuration file.
func (n *Node) ConfigFile() string { return n.config }

// Configure adds lines to the configuration file, for the next Start.
func (n *Node) Configure(lines string) {
	n.t.Helper()
	f, err := os.OpenFile(n.config, os.O_APPEND|os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteString(lines + "\n")
		_ = f.Close()
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

// Start starts the process. It does not wait until the node is ready.
func (n *Node) Start() {
	n.t.Helper()
	if n.Running() {
		n.t.Fatalf("%s runs already", n.ID)
	}
	log, err := os.OpenFile(n.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		n.t.Fatal(err)
	}
	defer log.Close()
	c := exec.Command(n.binary, "server", "--config", n.config)
	c.Stdout, c.Stderr = log, log
	c.Env = append(environment(), n.Env...)
	if n.clock != "" {
		c.Env = append(c.Env, n.Clock())
	}
	// However this process ends, its nodes end with it.
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := n.Site.Do(c.Start); err != nil {
		n.t.Fatal(err)
	}
	ended := make(chan struct{})
	n.process, n.ended = c.Process, ended
	go func() {
		defer close(ended)
		_ = c.Wait()
		n.state = c.ProcessState
	}()
}

// environment is that of a process that shares nothing with the user's own settings.
func environment() []string {
	var env []string
	for _, v := range os.Environ() {
		if strings.HasPrefix(v, testsize.AloneVariable+"=") || !strings.HasPrefix(v, "CONCLAVE_") && !strings.HasPrefix(v, "XDG_") {
			env = append(env, v)
		}
	}
	return append(env, "AWS_EC2_METADATA_DISABLED=true") // internal/testguard does not cover the binary
}

// Use makes the node run another build from its next Start on.
func (n *Node) Use(b Build) {
	n.t.Helper()
	n.binary = Binary(n.t, b)
	if b.Instrumented && n.clock == "" {
		if err := n.createClock(); err != nil {
			n.t.Fatal(err)
		}
	}
}

func (n *Node) createClock() error {
	n.clock = n.Dir + ".clock"
	return os.WriteFile(n.clock, make([]byte, 8), 0o600)
}

// Running reports whether the process lives, if only paused.
func (n *Node) Running() bool {
	if n.ended == nil {
		return false
	}
	select {
	case <-n.ended:
		return false
	default:
		return true
	}
}

// Ended is closed when the process has ended.
func (n *Node) Ended() <-chan struct{} { return n.ended }

// ExitCode is that of the last process, and -1 after a signal.
func (n *Node) ExitCode() int {
	<-n.ended
	return n.state.ExitCode()
}

// PID is the id of the process.
func (n *Node) PID() int { return n.process.Pid }

func (n *Node) signal(s syscall.Signal) {
	if n.Running() {
		_ = n.process.Signal(s)
	}
}

// Kill is kill -9. It returns when the process is gone.
func (n *Node) Kill() {
	if !n.Running() {
		return
	}
	n.signal(syscall.SIGKILL)
	<-n.ended
}

// Terminate asks the process to end and returns at once.
func (n *Node) Terminate() { n.signal(syscall.SIGTERM) }

// Stop ends the process as a service manager does, and fails the test if it does not end by itself.
func (n *Node) Stop() {
	n.t.Helper()
	n.Terminate()
	select {
	case <-n.ended:
	case <-time.After(time.Minute):
		n.signal(syscall.SIGQUIT) // its stacks go to the log
		n.t.Fatalf("%s still runs a minute after SIGTERM", n.ID)
	}
}

// Pause freezes the process until Resume.
func (n *Node) Pause() { n.signal(syscall.SIGSTOP) }

// Resume lets a paused process go on.
func (n *Node) Resume() { n.signal(syscall.SIGCONT) }

// SetClock moves the wall clock of the node by an offset, if it runs the instrumented build.
func (n *Node) SetClock(offset time.Duration) {
	n.t.Helper()
	if n.clock == "" {
		n.t.Fatal("the clock needs Build{Instrumented: true}")
	}
	f, err := os.OpenFile(n.clock, os.O_WRONLY, 0)
	if err == nil {
		_, err = f.WriteAt(binary.NativeEndian.AppendUint64(nil, uint64(offset)), 0)
		_ = f.Close()
	}
	if err != nil {
		n.t.Fatal(err)
	}
}

// Clock is the variable that gives a command the clock of the node.
func (n *Node) Clock() string { return instrument.ClockVariable + "=" + n.clock }

// Dial opens a TCP connection from where the node is. It fits http.Transport.
func (n *Node) Dial(ctx context.Context, _, address string) (net.Conn, error) {
	return n.Site.Dial(ctx, address)
}

// Get reads a page of the telemetry listener, such as "/readyz".
func (n *Node) Get(path string) (status int, body string, err error) {
	c := http.Client{Timeout: 5*time.Second + testsize.Allowance, Transport: &http.Transport{DialContext: n.Dial, DisableKeepAlives: true}}
	r, err := c.Get(n.Telemetry() + path)
	if err != nil {
		return 0, "", err
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	return r.StatusCode, string(b), err
}

// AwaitReady waits until the node answers requests.
func (n *Node) AwaitReady() {
	n.t.Helper()
	n.await(func() error {
		status, body, err := n.Get("/readyz")
		if err == nil && status != http.StatusOK {
			err = fmt.Errorf("%s", strings.TrimSpace(body))
		}
		return err
	})
}

// AwaitSetup waits until a new node can be told which cluster it belongs to.
func (n *Node) AwaitSetup() {
	n.t.Helper()
	n.await(func() error {
		_, err := os.Stat(filepath.Join(n.Dir, "setup.sock"))
		return err
	})
}

func (n *Node) await(check func() error) {
	n.t.Helper()
	testwait.Within(n.t, 2*time.Minute, func() error {
		if !n.Running() {
			n.t.Fatalf("%s has ended: %v", n.ID, n.state)
		}
		if err := check(); err != nil {
			return fmt.Errorf("%s: %w", n.ID, err)
		}
		return nil
	})
}
