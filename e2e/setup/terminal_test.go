//go:build accept && linux

package setup

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testterminal"
)

const interactiveBash = "bash --norc --noprofile --noediting -i"

// The shell prints these around each command.
const began, failed, ready = "<began>", "<failed>", "<ready>"

// escapes also matches the frames of a spinner.
var escapes = regexp.MustCompile(`\x1b\[[\d;?]*[a-zA-Z]|\r[|/\\-] [^\r\n]*|\r`)

// terminal is an interactive shell, in which a command has a process group of its own and can ask
// questions.
type terminal struct {
	t        *testing.T
	keyboard *os.File
	output   chan string
	// isBusy stays true after a panic during a command, which t.Failed does not report yet.
	isBusy bool
}

// openTerminal starts a process that runs interactiveBash.
func openTerminal(t *testing.T, shell *exec.Cmd) *terminal {
	keyboard, device, err := testterminal.Open()
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	shell.Stdin, shell.Stdout, shell.Stderr = device, device, device
	shell.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true, Pdeathsig: syscall.SIGKILL}
	if err := shell.Start(); err != nil {
		t.Fatal(err)
	}
	x := &terminal{t: t, keyboard: keyboard, output: make(chan string, 4096)}
	go func() {
		defer close(x.output)
		for buffer := make([]byte, 4096); ; {
			n, err := keyboard.Read(buffer)
			if err != nil {
				return
			}
			x.output <- string(buffer[:n])
		}
	}()
	t.Cleanup(func() {
		if t.Failed() || x.isBusy { // a command may still wait for an answer
			_ = shell.Process.Signal(syscall.SIGHUP)
		} else {
			x.press("jobs -p | xargs -r kill; wait; exit\n")
		}
		_ = shell.Wait()
		_ = keyboard.Close()
	})
	// The quotes keep the markers out of the echo.
	x.press(`set -o pipefail; unset HISTFILE CI; PS0='<beg''an>' PS1='<rea''dy>' PS2=; trap 'echo "<fai""led>"' ERR` + "\n")
	x.read(func(screen string) bool { return strings.Contains(screen, ready) })
	return x
}

func (x *terminal) press(keys string) {
	if _, err := x.keyboard.WriteString(keys); err != nil {
		x.t.Error(err)
	}
}

// read returns the new text on the screen, once isComplete accepts it.
func (x *terminal) read(isComplete func(screen string) bool) string {
	x.t.Helper()
	for raw, screen := "", ""; ; {
		select {
		case text, isOpen := <-x.output:
			if !isOpen {
				x.t.Fatalf("the shell has exited:\n%s", screen)
			}
			raw += text
			if screen = escapes.ReplaceAllString(raw, ""); isComplete(screen) {
				return screen
			}
		case <-time.After(3 * time.Minute):
			x.t.Fatalf("the terminal is silent after:\n%s", screen)
		}
	}
}

// enter types a command, and returns its output when it has exited, or when watch returns true.
func (x *terminal) enter(command string, watch func(output string) bool) (output string, succeeded bool) {
	x.t.Helper()
	x.press(fmt.Sprintf("{ %s\n}\n", command))
	x.isBusy = true
	x.read(func(screen string) bool {
		_, output, _ = strings.Cut(screen, began)
		return strings.HasSuffix(output, ready) || watch(output)
	})
	x.isBusy = false
	return strings.NewReplacer(failed+"\n", "", ready, "").Replace(output), !strings.Contains(output, failed)
}

// run is enter for a command that asks nothing, and must succeed.
func (x *terminal) run(command string) string {
	x.t.Helper()
	output, succeeded := x.enter(command, func(string) bool { return false })
	if !succeeded {
		x.t.Fatalf("%s failed:\n%s", command, output)
	}
	return output
}

// interrupt presses Ctrl-C.
func (x *terminal) interrupt() {
	x.press("\x03")
	x.read(func(screen string) bool { return strings.Contains(screen, ready) })
}
