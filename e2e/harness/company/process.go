//go:build linux

package company

import (
	"context"
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Process is a command that runs in the background.
type Process struct {
	t       testing.TB
	log     string
	cancel  context.CancelFunc
	exited  chan struct{}
	process *os.Process
}

// Start starts a long-running conclave command, which stops with the test.
func (u *User) Start(args ...string) *Process {
	t := u.company.t
	t.Helper()
	log, err := os.CreateTemp(u.Home, "output-")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &Process{t: t, log: log.Name(), cancel: cancel, exited: make(chan struct{})}
	x := u.command(ctx, args)
	x.Stdout, x.Stderr, x.WaitDelay = log, log, time.Minute
	x.Cancel = func() error { return x.Process.Signal(syscall.SIGTERM) }
	wait, err := u.start(x)
	if err != nil {
		t.Fatal(err)
	}
	p.process = x.Process
	go func() {
		defer close(p.exited)
		defer log.Close()
		_ = wait()
	}()
	t.Cleanup(p.Stop)
	return p
}

// Signal does nothing if the process has exited.
func (p *Process) Signal(s os.Signal) { _ = p.process.Signal(s) }

// Output returns the standard output and standard error so far.
func (p *Process) Output() string {
	p.t.Helper()
	text, err := os.ReadFile(p.log)
	if err != nil {
		p.t.Fatal(err)
	}
	return string(text)
}

// Await waits until the output contains one of the texts. It fails the test if the process exits
// first.
func (p *Process) Await(texts ...string) {
	p.t.Helper()
	testwait.Within(p.t, 2*time.Minute, func() error {
		running := p.Running()
		output := p.Output()
		for _, text := range texts {
			if strings.Contains(output, text) {
				return nil
			}
		}
		if !running {
			p.t.Fatalf("the process exited without printing %q:\n%s", texts, output)
		}
		return fmt.Errorf("the process has not printed %q:\n%s", texts, output)
	})
}

// Running reports whether the process has not exited yet.
func (p *Process) Running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// Wait returns when the process has exited.
func (p *Process) Wait() { <-p.exited }

// Stop sends SIGTERM, and waits until the process has exited.
func (p *Process) Stop() {
	p.cancel()
	<-p.exited
}

// Paused reports whether a signal has stopped the process.
func (p *Process) Paused() bool {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.process.Pid))
	return strings.Contains(string(status), "State:\tT")
}
