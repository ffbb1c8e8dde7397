//go:build accept && linux

package suite

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// toolchains has one of each supported release of Go. The go command downloads them.
var toolchains = []string{"go1.26.8", "go1.27.3"}

func TestFreshCloneWithEachReleaseOfGo(t *testing.T) {
	testsize.FullOnly(t, "it compiles everything with two releases of Go")
	for _, toolchain := range toolchains {
		t.Run(toolchain, func(t *testing.T) {
			dir, env := t.TempDir(), append(cloneEnvironment(), "GOTOOLCHAIN="+toolchain)
			inClone := func(args ...string) *exec.Cmd {
				c := command(t, args...)
				c.Dir, c.Env = dir, env
				return c
			}
			if out, err := inClone("git", "clone", "-q", harness.Root(), ".").CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
			dev := inClone("make", "dev")
			dev.Env = append(slices.Clip(env), "XDG_CONFIG_HOME="+t.TempDir())
			runUntil(t, dev, "cluster is ready")
			out, err := inClone("go", "version", "bin/conclave").CombinedOutput()
			if err != nil || !strings.Contains(string(out), toolchain) {
				t.Errorf("the binary was built with %s (%v)", out, err)
			}
			if out, err := inClone("make", "test").CombinedOutput(); err != nil {
				t.Errorf("make test: %v\n%s", err, out)
			}
		})
	}
}

// runUntil runs a command until it prints a text, and then presses Ctrl-C.
func runUntil(t *testing.T, c *exec.Cmd, text string) {
	out, err := c.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	c.Stderr, c.SysProcAttr.Setpgid = c.Stdout, true
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	var output strings.Builder
	for lines := bufio.NewScanner(out); lines.Scan(); {
		fmt.Fprintln(&output, lines.Text())
		if strings.Contains(lines.Text(), text) {
			_ = syscall.Kill(-c.Process.Pid, syscall.SIGINT) // an error means that it has exited
		}
	}
	err = c.Wait()
	if !strings.Contains(output.String(), text) {
		t.Fatalf("%s: %v\n%s", c, err, &output)
	}
}

// Each release of Go opens what the other has stored, and verifies the other's audit log. The texts
// are those that encoding/json writes differently.
func TestNodeChangesItsReleaseOfGo(t *testing.T) {
	testsize.FullOnly(t, "it compiles the product with two releases of Go")
	const value = "<&>\u2028\ufffd\x7f\\u2028"
	c := harness.Start(t, harness.Options{Nodes: 1, Build: harness.Build{Toolchain: toolchains[0]}})
	node, verified := c.Nodes[0], 0
	var paths []string
	for _, toolchain := range []string{toolchains[1], toolchains[0], toolchains[1]} {
		build := harness.Build{Toolchain: toolchain}
		paths = append(paths, fmt.Sprint("secret/", len(paths)))
		c.Run(value, "kv", "put", paths[len(paths)-1], "text=-")
		if _, err := c.HTTP(node).Try(t.Context(), "read", "secret/data/%ff%e2%80%a8", nil); err == nil {
			t.Fatal("a path that is not UTF-8 was read")
		}
		node.Stop()
		node.Use(build)
		node.Start()
		c.Unseal()

		conclave := func(args ...string) []byte {
			x := command(t, append([]string{harness.Binary(t, build)}, args...)...)
			x.Env, x.Stderr = c.Environment(), t.Output()
			out, err := x.Output()
			if err != nil {
				t.Fatalf("%s with %s: %v", args, toolchain, err)
			}
			return out
		}
		for _, path := range paths {
			if got := conclave("kv", "get", path, "--field", "text"); string(got) != value {
				t.Errorf("%s is %q with %s", path, got, toolchain)
			}
		}
		var log struct{ Next int }
		key, checkpoint := filepath.Join(c.Dir, "audit.pub"), filepath.Join(c.Dir, "audit.checkpoint")
		conclave("audit", "checkpoint", "--out", checkpoint)
		if err := os.WriteFile(key, conclave("audit", "key"), 0o600); err != nil {
			t.Fatal(err)
		}
		report := conclave("audit", "verify", filepath.Join(node.Dir, "audit"), "--key", key, "--checkpoint", checkpoint, "-o", "json")
		if err := json.Unmarshal(report, &log); err != nil || log.Next <= verified {
			t.Fatalf("%s has verified %d records, after %d: %v", toolchain, log.Next, verified, err)
		}
		verified = log.Next
	}
}
