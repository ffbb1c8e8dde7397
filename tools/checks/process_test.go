//go:build linux

package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// patience covers the compilation of a small package on a busy machine.
const patience = 3 * time.Minute

// program returns a shell that runs some commands, and then becomes checks.
func program(t *testing.T, commands string, args ...string) *exec.Cmd {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	c := exec.Command("sh", append([]string{"-c", commands + `; exec "$@"`, "sh", self, asProgram}, args...)...)
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return c
}

// The fixtures below split a string before each test function. The scan of this repository would
// otherwise take those for tests of this package.

// journal records which of the packages a, b and c have begun their test. The test of b blocks
// while the journal is held.
type journal struct {
	*testing.T
	dir string
}

func journalProject(t *testing.T) journal {
	j := journal{t, t.TempDir()}
	files := map[string]string{}
	for _, name := range []string{"a", "b", "c"} {
		files["soaked/"+name+"/x_test.go"] = fmt.Sprintf(`package x
import ("os"; "strconv"; "testing"; "time")
`+`func TestX(t *testing.T) {
	const dir, name = %q, %q
	os.WriteFile(dir+"/"+name, []byte(strconv.Itoa(os.Getpid())), 0o600)
	for _, err := os.Stat(dir + "/hold"); name == "b" && err == nil; _, err = os.Stat(dir + "/hold") { <-time.After(time.Second) }
}
`, j.dir, name)
	}
	project(t, "", "", files)
	return j
}

// want checks which tests have begun since the last call.
func (j journal) want(names string) {
	j.Helper()
	var begun string
	for _, name := range []string{"a", "b", "c"} {
		if os.Remove(filepath.Join(j.dir, name)) == nil {
			begun += name
		}
	}
	if begun != names {
		j.Errorf("the packages %q ran, want %q", begun, names)
	}
}

// startHeld starts a command, and returns the process ID of b's test once that blocks.
func (j journal) startHeld(c *exec.Cmd) (pid string) {
	write(j.T, filepath.Join(j.dir, "hold"), "")
	if err := c.Start(); err != nil {
		j.Fatal(err)
	}
	j.Cleanup(func() { _ = syscall.Kill(-c.Process.Pid, syscall.SIGKILL) })
	testwait.Within(j, patience, func() error {
		text, _ := os.ReadFile(filepath.Join(j.dir, "b"))
		if pid = string(text); pid == "" {
			return errors.New("the test of b has not begun")
		}
		return nil
	})
	return pid
}

func (j journal) release() {
	if err := os.Remove(filepath.Join(j.dir, "hold")); err != nil {
		j.Fatal(err)
	}
}

func TestKilledSoakResumes(t *testing.T) {
	const soak = "soak ./soaked/..."
	j := journalProject(t)
	c := program(t, ":", strings.Fields(soak)...)
	j.startHeld(c)
	if err := syscall.Kill(-c.Process.Pid, syscall.SIGKILL); err != nil || c.Wait() == nil {
		t.Fatalf("the run was not killed: %v", err)
	}
	j.release()
	j.want("ab")
	expect(t, soak, true, "soaked/a  passed earlier", "3 passed")
	j.want("bc")
	expect(t, soak, true, "3 passed")
	j.want("")

	write(t, "README.md", "Any file of the source can change a result.\n")
	expect(t, soak, true, "3 passed")
	j.want("abc")
	t.Setenv("SEED", "7")
	expect(t, soak, true, "3 passed")
	j.want("abc")
}

func TestSoakKeepsOnlyWholePassedPackages(t *testing.T) {
	project(t, `t.Run("good", func(*testing.T) {}); t.Run("bad", func(t *testing.T) { t.Fail() })`, "", nil)
	expect(t, "soak -run=Unit/good ./unit", true)
	for range 2 {
		expect(t, "soak", false, "--- FAIL: unit.TestUnit/bad", "result: 9 rounds")
	}
}

// Under nohup, the shell of agent.TestReferences/signals could not trap SIGHUP.
func TestTestsGetTheDefaultSignalHandling(t *testing.T) {
	project(t, "", "", map[string]string{"signals/signals_test.go": `package signals
import ("os/signal"; "syscall"; "testing")
` + `func TestSignals(t *testing.T) {
	if signal.Ignored(syscall.SIGHUP) || signal.Ignored(syscall.SIGINT) { t.Error("a signal is ignored") }
}
`})
	if out, err := program(t, "trap '' HUP INT", "ci", "./signals").CombinedOutput(); err != nil {
		t.Errorf("%v\n%s", err, out)
	}
}

func TestRunUnderNohupSurvivesAHangup(t *testing.T) {
	j := journalProject(t)
	c := program(t, "trap '' HUP", "ci", "./soaked/b")
	j.startHeld(c)
	if err := syscall.Kill(-c.Process.Pid, syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	j.release()
	if err := c.Wait(); err != nil {
		t.Errorf("the run failed: %v", err)
	}
}

func TestRunUnderNohupStopsItsTests(t *testing.T) {
	j := journalProject(t)
	c := program(t, "trap '' HUP", "ci", "./soaked/b")
	pid := j.startHeld(c)
	if err := c.Process.Signal(syscall.SIGTERM); err != nil || c.Wait() == nil {
		t.Fatalf("the run was not stopped: %v", err)
	}
	testwait.Within(t, patience, func() error {
		if _, err := os.Readlink("/proc/" + pid + "/exe"); !errors.Is(err, fs.ErrNotExist) {
			return errors.New("the test still runs")
		}
		return nil
	})
}

func TestCIRunsEverySectionAndKeepsItsLogs(t *testing.T) {
	script, err := os.ReadFile("../../.ci/run")
	if err != nil {
		t.Fatal(err)
	}
	clone, programs, cache := t.TempDir(), t.TempDir(), t.TempDir()
	write(t, filepath.Join(clone, ".ci/run"), string(script))
	for name, commands := range map[string]string{
		"dpkg": ":", "micromamba": ":", "vault": "echo Vault v2.0.1", "make": `echo "made $*"; test "$1" != lint`,
	} {
		write(t, filepath.Join(programs, name), "#!/bin/sh\n"+commands+"\n")
	}
	c := exec.Command("bash", filepath.Join(clone, ".ci/run"))
	c.Env = []string{"PATH=" + programs + ":/usr/bin:/bin", "XDG_CACHE_HOME=" + cache}
	out, err := c.CombinedOutput()
	if err == nil {
		t.Error("CI passes although a section failed")
	}
	for _, want := range []string{`lint +FAILED +\d+ s +\d+ CPU s`, `made test LEVEL=ci`, `tests +passed +\d+ s +\d+ CPU s`} {
		if !regexp.MustCompile("(?m)^" + want).Match(out) {
			t.Errorf("no line matches %q:\n%s", want, out)
		}
	}
	logs, _ := filepath.Glob(filepath.Join(cache, "conclave/ci/*/lint.log"))
	if len(logs) != 1 {
		t.Fatalf("the logs of the failed section are %q", logs)
	}
	if text, err := os.ReadFile(logs[0]); string(text) != "made lint\n" {
		t.Errorf("the log of the failed section is %q: %v", text, err)
	}
}
