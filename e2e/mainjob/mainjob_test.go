//go:build linux

// Package mainjob has the one test of real processes that make test runs. It needs only Go.
package mainjob

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// Three nodes are unsealed with key shares, and a program gets the variables of a .env file. The
// CLI uses gRPC with the certificate of its context. Reads and writes continue after a kill of the
// leader.
func TestProgramGetsItsVariablesAfterTheLeaderIsKilled(t *testing.T) {
	dependOnSource(t)
	c := harness.New(t, harness.Options{})
	c.Init()
	if _, err := c.Try("", "kv", "list", "secret", "--timeout=1s"); err == nil || !strings.Contains(err.Error(), "sealed") {
		t.Fatalf("a sealed cluster must reject requests: %v", err)
	}
	c.Unseal()
	c.Join()

	project := t.TempDir()
	conclave := func(stdin string, args ...string) string {
		t.Helper()
		var stderr strings.Builder
		x := exec.CommandContext(t.Context(), harness.Binary(t, harness.Build{}), args...)
		x.Dir, x.Env, x.Stdin, x.Stderr = project, c.Environment(), strings.NewReader(stdin), &stderr
		out, err := x.Output()
		if err != nil {
			t.Fatalf("conclave %s: %v\n%s", strings.Join(args, " "), err, &stderr)
		}
		return string(out)
	}
	wantVariables := func(want string) {
		t.Helper()
		if got := conclave("", "run", "--", "/bin/sh", "-c", `printf '%s, %s' "$PORT" "$GREETING"`); got != want {
			t.Fatalf("the program has the variables %q, want %q", got, want)
		}
	}
	dotEnv := filepath.Join(project, ".env")
	if err := os.WriteFile(dotEnv, []byte("PORT=3000\nGREETING='good morning'\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	conclave("", "team", "create", "demo")
	conclave("", "env", "init", "demo/shop")
	conclave("", "env", "import", ".env")
	if err := os.Remove(dotEnv); err != nil {
		t.Fatal(err)
	}
	wantVariables("3000, good morning")

	c.Leader().Kill()
	c.Leader()
	wantVariables("3000, good morning")
	conclave("good evening", "env", "set", "GREETING")
	wantVariables("3000, good evening")
}

// dependOnSource makes Go discard this test's cached result when a source file changes. The cache
// does not see what go build reads in a child process, but it records the size and the time of each
// file in a directory that the test opens.
func dependOnSource(t *testing.T) {
	isOutput := func(name string) bool {
		return strings.HasPrefix(name, ".") || slices.Contains([]string{"bin", "dist", "node_modules"}, name)
	}
	root := harness.Root()
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || path == root {
			return err
		}
		if d.IsDir() && isOutput(d.Name()) {
			return fs.SkipDir
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}
