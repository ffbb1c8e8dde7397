//go:build accept && linux

// Package suite checks the test suite itself: that it passes under load and with the race
// detector, that it compiles for other systems, and what it costs.
package suite

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// command runs in the repository, with tests at their short size.
func command(t *testing.T, args ...string) *exec.Cmd {
	c := exec.CommandContext(t.Context(), args[0], args[1:]...)
	c.Dir, c.Env = harness.Root(), append(os.Environ(), testsize.Variable+"="+string(testsize.LevelCI))
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return c
}

// goTest runs go test and returns how often each test passed. It reports every failure, with the
// output of that run.
func goTest(t *testing.T, env []string, args ...string) (passed map[string]int) {
	c := command(t, append([]string{"go", "test", "-json", "-vet=off", "-parallel=4", "-timeout=1h"}, args...)...)
	c.Env, c.Stderr = append(c.Env, env...), t.Output()
	events, err := c.Output()
	if err != nil {
		t.Errorf("go test %s: %v", strings.Join(args, " "), err)
	}
	passed, output := map[string]int{}, map[[2]string]*strings.Builder{}
	for d := json.NewDecoder(bytes.NewReader(events)); d.More(); {
		var e struct{ Action, Package, Test, Output string }
		if err := d.Decode(&e); err != nil {
			t.Error(err)
			break
		}
		id := [2]string{e.Package, e.Test}
		if output[id] == nil {
			output[id] = new(strings.Builder)
		}
		output[id].WriteString(e.Output)
		switch e.Action {
		case "pass":
			passed[e.Test]++
			delete(output, id)
		case "skip":
			t.Logf("%s %s was skipped:\n%s", e.Package, e.Test, output[id])
			delete(output, id)
		case "fail", "build-fail":
			t.Errorf("%s %s failed:\n%s", e.Package, e.Test, output[id])
			delete(output, id)
		}
	}
	for id, text := range output { // a panic or the timeout ended these
		if crash.MatchString(text.String()) {
			t.Errorf("%s %s did not end:\n%s", id[0], id[1], text)
		}
	}
	return passed
}

var crash = regexp.MustCompile(`(?m)^(panic|fatal error): `)

func TestNoDataRaces(t *testing.T) {
	testsize.FullOnly(t, "the race detector compiles everything again")
	if _, err := exec.LookPath("gcc"); err != nil {
		t.Skip("needs gcc (Debian package gcc)")
	}
	for name, packages := range map[string]string{
		"small": "./audit ./cluster/gossip ./cluster/wire ./core/iam/quota ./transport/limit",
		"large": "./core/... ./lifecycle ./govern ./fsm ./cluster",
	} {
		t.Run(name, func(t *testing.T) {
			args := append([]string{"-race", "-count=1", "-p=1"}, strings.Fields(packages)...)
			if passed := goTest(t, []string{"CGO_ENABLED=1"}, args...); len(passed) == 0 {
				t.Error("no test passed")
			}
		})
	}
}

func TestCompilesForMacOSAndWindows(t *testing.T) {
	testsize.FullOnly(t, "it compiles everything twice more")
	if out, err := command(t, "make", "portable").CombinedOutput(); err != nil {
		t.Errorf("make portable: %v\n%s", err, out)
	}
}
