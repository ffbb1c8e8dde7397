//go:build linux

package harness

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// NewestRelease is the commit of the newest release. Tests build no other release.
const NewestRelease = "b89d4306"

// Source returns a directory with the files of an earlier commit. It skips the test in a shallow
// clone.
func Source(t testing.TB, commit string) string {
	t.Helper()
	if err := command("git", "cat-file", "-e", commit+"^{commit}").Run(); err != nil {
		t.Skipf("needs commit %s (git fetch --unshallow)", commit)
	}
	dir := t.TempDir()
	if out, err := command("bash", "-o", "pipefail", "-c", `git archive "$0" | tar -x -C "$1"`, commit, dir).CombinedOutput(); err != nil {
		t.Fatalf("the files of %s: %v\n%s", commit, err, out)
	}
	return dir
}

// Program builds a program of a single file with the packages of an earlier commit and returns its
// path.
func Program(t testing.TB, commit, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	name := strings.TrimSuffix(filepath.Base(file), ".go")
	return earlier(t, commit, fmt.Sprintf("%s-%x", name, sha256.Sum256(text))[:len(name)+17], func(source string) (string, error) {
		dir := filepath.Join(source, "cmd", name)
		return dir, errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "main.go"), text, 0o600))
	})
}

// earlier returns a program that is built from the history of the repository, unless bin/ has it
// already. Prepare names the folder of its package.
func earlier(t testing.TB, commit, name string, prepare func(source string) (string, error)) string {
	t.Helper()
	path := filepath.Join(Root(), "bin", "release-"+commit, name)
	unlock, err := lock(filepath.Dir(path))
	if err != nil {
		t.Fatal(err)
	}
	defer unlock()
	if _, err := os.Stat(path); err == nil {
		return path
	}
	source := Source(t, commit)
	dir, err := prepare(source)
	var out []byte
	if err == nil {
		// With -trimpath and the GOFLAGS of the tests, unchanged packages come from the build
		// cache.
		build := command("go", "build", "-trimpath", "-buildvcs=false", "-o", path+".new", dir)
		build.Dir, build.Env = source, append(os.Environ(), "CGO_ENABLED=0")
		out, err = build.CombinedOutput()
	}
	if err == nil {
		err = os.Rename(path+".new", path)
	}
	if err != nil {
		t.Fatalf("%s of %s: %v\n%s", name, commit, err, out)
	}
	return path
}

func command(name string, args ...string) *exec.Cmd {
	c := exec.Command(name, args...)
	c.Dir = Root()
	return c
}
