//go:build accept && linux

package compat

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// ciSettings are those of a script that a person starts, and of a CI job with a terminal.
var ciSettings = map[string][]string{"without CI": nil, "with CI": {"CI=true"}}

// Each line of commands.txt has the same outcome on a terminal at which nobody types, as under
// "ssh -t" and in some CI jobs.
func TestUnattendedCommandsOfTheRelease(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "it runs each command twice more")
	for name, ci := range ciSettings {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			at := newTerminal(t, today, today)
			at.shell, at.env = scriptOnPseudoTerminal, slices.Concat(at.env, ci, []string{"TERM=xterm"})
			at.runAll(readCommands(t), newest().corrections(t))
		})
	}
}

// scriptOnPseudoTerminal runs a command line as a shell script whose input and outputs are a
// terminal at which nobody types. It returns the screen. A question fails the test immediately.
func scriptOnPseudoTerminal(t testing.TB, dir string, env []string, line string) (string, error) {
	script := filepath.Join(t.TempDir(), "script.sh")
	if err := os.WriteFile(script, []byte(line+"\n"), 0o600); err != nil {
		return "", err
	}
	screen, device, err := openPseudoTerminal()
	if err != nil {
		return "", err
	}
	defer screen.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c := exec.CommandContext(ctx, "bash", script)
	c.Dir, c.Env = dir, env
	c.Stdin, c.Stdout, c.Stderr = device, device, device
	c.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	c.Cancel = func() error { return syscall.Kill(-c.Process.Pid, syscall.SIGKILL) }
	if err := errors.Join(c.Start(), device.Close()); err != nil {
		return "", err
	}
	var shown []byte
	for chunk := make([]byte, 4096); ctx.Err() == nil; {
		n, err := screen.Read(chunk)
		shown = append(shown, chunk[:n]...)
		if err != nil { // no process has the terminal anymore
			break
		}
		if bytes.Contains(shown, []byte("[y/N]")) {
			cancel()
		}
	}
	err = c.Wait()
	if ctx.Err() != nil { // also for a line that must fail
		t.Errorf("%s waits for input:\n%s", line, shown)
	}
	return string(shown), err
}

func openPseudoTerminal() (screen, device *os.File, err error) {
	screen, err = os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		return nil, nil, err
	}
	number, err := unix.IoctlGetUint32(int(screen.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		device, err = os.OpenFile(fmt.Sprint("/dev/pts/", number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		return nil, nil, errors.Join(err, screen.Close())
	}
	return screen, device, nil
}
