//go:build accept && linux

// Package manual runs the commands of the README and the manual as a user types them.
package manual

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// shell is a user's terminal. It has a private home directory, so its commands know only the
// clusters that the test starts.
type shell struct {
	t   *testing.T
	dir string
	env []string
}

func newShell(t *testing.T) *shell {
	t.Helper()
	dir, binary := t.TempDir(), harness.Binary(t, harness.Build{})
	return &shell{t, dir, []string{"HOME=" + dir, "TMPDIR=" + dir, "PATH=" + filepath.Dir(binary) + ":" + os.Getenv("PATH")}}
}

// with returns a shell that has more environment variables.
func (s *shell) with(variables ...string) *shell {
	return &shell{s.t, s.dir, append(variables, s.env...)}
}

// command returns a script that stops at its first failing line. Its process group is killed when
// the test ends, or if it hangs.
func (s *shell) command(script string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(s.t.Context(), 8*time.Minute)
	s.t.Cleanup(cancel)
	c := exec.CommandContext(ctx, "bash", "--norc", "-e", "-o", "pipefail", "-c", script)
	c.Dir, c.Env = s.dir, s.env
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
	return c
}

// try runs a script and returns its outputs and its exit code.
func (s *shell) try(script string) (stdout, stderr string, code int) {
	s.t.Helper()
	var out, errs strings.Builder
	c := s.command(script)
	c.Stdout, c.Stderr = &out, &errs
	if err := c.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		s.t.Fatalf("%s: %v", script, err)
	}
	return out.String(), errs.String(), c.ProcessState.ExitCode()
}

// run returns the standard output of a script that must succeed.
func (s *shell) run(script string) string {
	s.t.Helper()
	stdout, stderr, code := s.try(script)
	if code != 0 {
		s.t.Fatalf("%s\nexited with code %d:\n%s%s", script, code, stdout, stderr)
	}
	return stdout
}

// prints checks the whole standard output of a script.
func (s *shell) prints(script, want string) {
	s.t.Helper()
	if got := strings.TrimSuffix(s.run(script), "\n"); got != want {
		s.t.Fatalf("%s printed %q, want %q", script, got, want)
	}
}

// mentions checks that the standard output of a script contains a string.
func (s *shell) mentions(script, want string) {
	s.t.Helper()
	if got := s.run(script); !strings.Contains(got, want) {
		s.t.Fatalf("%s printed %q, which lacks %q", script, got, want)
	}
}

// fails checks that a script exits with code 2: denied, not found or failed.
func (s *shell) fails(script string) {
	s.t.Helper()
	if stdout, stderr, code := s.try(script); code != 2 {
		s.t.Fatalf("%s exited with code %d, want 2:\n%s%s", script, code, stdout, stderr)
	}
}

// job is a command that runs in the background.
type job struct {
	t      *testing.T
	cmd    *exec.Cmd
	log    string
	exited chan struct{}
}

// start runs a single command in the background until the test ends.
func (s *shell) start(command string) *job {
	s.t.Helper()
	log, err := os.CreateTemp(s.dir, "output")
	if err != nil {
		s.t.Fatal(err)
	}
	defer log.Close()
	j := &job{s.t, s.command("exec " + command), log.Name(), make(chan struct{})}
	j.cmd.Stdout, j.cmd.Stderr = log, log
	if err := j.cmd.Start(); err != nil {
		s.t.Fatal(err)
	}
	go func() {
		defer close(j.exited)
		_ = j.cmd.Wait() // stop reports the exit code
	}()
	s.t.Cleanup(func() { <-j.exited })
	return j
}

func (j *job) output() string {
	j.t.Helper()
	b, err := os.ReadFile(j.log)
	if err != nil {
		j.t.Fatal(err)
	}
	return string(b)
}

// await waits until the job has printed a string.
func (j *job) await(want string) {
	j.t.Helper()
	testwait.Within(j.t, 2*time.Minute, func() error {
		select {
		case <-j.exited:
			j.t.Fatalf("%s exited:\n%s", j.cmd, j.output())
		default:
		}
		if got := j.output(); !strings.Contains(got, want) {
			return errors.New("the output lacks " + want + ":\n" + got)
		}
		return nil
	})
}

// stop presses Ctrl-C and returns the exit code.
func (j *job) stop() int {
	j.t.Helper()
	if err := j.cmd.Process.Signal(os.Interrupt); err != nil {
		j.t.Fatalf("%s: %v\n%s", j.cmd, err, j.output())
	}
	<-j.exited
	return j.cmd.ProcessState.ExitCode()
}

// blocks returns the shell blocks of a page.
func blocks(t *testing.T, page string) []string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(harness.Root(), page))
	if err != nil {
		t.Fatal(err)
	}
	return testguide.Scripts(string(text))
}
