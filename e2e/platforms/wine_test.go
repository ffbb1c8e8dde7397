//go:build accept && linux

// Package platforms runs the Windows build under Wine, and the arm64 build under qemu-user.
package platforms

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// wine is a private Windows installation. Commands run in C:\app.
type wine struct {
	*testing.T
	prefix string
	env    []string
}

const conclave = `C:\app\conclave.exe`

func newWine(t *testing.T) wine {
	const linker = "x86_64-w64-mingw32-ld"
	for _, program := range []string{"wine", "wineserver", linker} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s (Debian packages wine, wine64 and binutils-mingw-w64-x86-64)", program)
		}
	}
	binary, home := harness.WineBinary(t), t.TempDir()
	w := wine{T: t, prefix: filepath.Join(home, "wine")}
	w.env = []string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + home, "TMPDIR=" + home, "LANG=C.UTF-8", "AWS_EC2_METADATA_DISABLED=true",
		"WINEPREFIX=" + w.prefix, "WINEDEBUG=-all", "WINEDLLOVERRIDES=mscoree,mshtml,winemenubuilder.exe=",
	}
	// Wine 8 lacks the source of random bytes that Go uses. This library forwards to an older one.
	w.save("random.def", "LIBRARY bcryptprimitives\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n")
	t.Cleanup(w.shutDown)
	w.boot()
	w.shutDown() // services run commands only after the restart that follows the installation
	w.boot()
	if out, err := w.command(linker, "--shared", "-e", "0", "-o", "../windows/system32/bcryptprimitives.dll", "random.def").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	w.must(errors.Join(os.Symlink(binary, w.path("conclave.exe")), os.Symlink(binary, w.path("service.exe"))))
	return w
}

// boot installs Wine if necessary. "wineboot -i" would start a second service manager.
func (w wine) boot() {
	w.must(w.command("wineserver", "-p120").Run()) // or it would stop after each command
	w.must(w.command("wine", "cmd", "/c", "exit").Run())
}

func (w wine) shutDown() {
	_, _ = w.command("wineserver", "-k").Run(), w.command("wineserver", "-w").Run()
}

func (w wine) must(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w wine) path(name string) string { return filepath.Join(w.prefix, "drive_c", "app", name) }

func (w wine) save(name, text string) {
	w.Helper()
	w.must(os.MkdirAll(filepath.Dir(w.path(name)), 0o700))
	w.must(os.WriteFile(w.path(name), []byte(text), 0o600))
}

func (w wine) command(program string, args ...string) *exec.Cmd {
	x := exec.Command(program, args...)
	x.Dir, x.Env, x.WaitDelay = w.path("."), w.env, 10*time.Second
	return x
}

// try runs a Windows program, and checks its exit code and a part of its output.
func (w wine) try(code int, want string, args ...string) (string, error) {
	x := w.command("wine", args...)
	out, err := x.CombinedOutput()
	if x.ProcessState.ExitCode() != code || !strings.Contains(string(out), want) {
		return "", fmt.Errorf("%s: want exit code %d and %q, got %v:\n%s", args, code, want, err, out)
	}
	return string(out), nil
}

func (w wine) expect(code int, want string, args ...string) string {
	w.Helper()
	out, err := w.try(code, want, args...)
	w.must(err)
	return out
}

// start runs a Windows program until it is killed or the test ends.
func (w wine) start(args ...string) (kill func()) {
	w.Helper()
	x := w.command("wine", args...)
	x.Stderr, x.SysProcAttr = w.Output(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	_, err := x.StdinPipe() // so that a batch file can wait for input
	w.must(errors.Join(err, x.Start()))
	kill = sync.OnceFunc(func() { _, _ = x.Process.Kill(), x.Wait() })
	w.Cleanup(kill)
	return kill
}

func (w wine) await(name, want string) {
	w.Helper()
	testwait.Eventually(w, func() error {
		got, err := os.ReadFile(w.path(name))
		if err == nil && strings.TrimSpace(string(got)) != want {
			err = fmt.Errorf("%s contains %q, not %q", name, got, want)
		}
		return err
	})
}
