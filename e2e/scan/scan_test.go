//go:build accept && linux

// Package scan tests `conclave scan` as a program, and compares it with other tools. It scans only
// the dependencies of this module and trees that it generates.
package scan

import (
	"archive/zip"
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// outcome is what a program has printed and used, including its child processes.
type outcome struct {
	stdout, stderr string
	code           int
	cpu, wall      time.Duration
	// peakMiB is at least the peak of the test itself, which a child inherits. measure corrects
	// that.
	peakMiB int64
}

func run(t *testing.T, dir string, command ...string) outcome {
	t.Helper()
	var stdout, stderr strings.Builder
	c := exec.CommandContext(t.Context(), command[0], command[1:]...)
	c.Dir, c.Stdout, c.Stderr = dir, &stdout, &stderr
	c.Env = append(os.Environ(), "GIT_CONFIG_GLOBAL=/dev/null", "GIT_CONFIG_NOSYSTEM=1",
		"GIT_AUTHOR_NAME=test", "GIT_AUTHOR_EMAIL=test@example.com", "GIT_COMMITTER_NAME=test", "GIT_COMMITTER_EMAIL=test@example.com")
	start := time.Now()
	if err := c.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		t.Fatal(err)
	}
	state := c.ProcessState
	return outcome{stdout.String(), stderr.String(), state.ExitCode(), state.UserTime() + state.SystemTime(), time.Since(start), state.SysUsage().(*syscall.Rusage).Maxrss >> 10}
}

func expect(t *testing.T, code int, dir string, command ...string) outcome {
	t.Helper()
	o := run(t, dir, command...)
	if o.code != code {
		t.Fatalf("%v exited with code %d, want %d\n%.2000s\n%.2000s", command, o.code, code, o.stdout, o.stderr)
	}
	return o
}

func write(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func newRepository(t *testing.T) string {
	dir := t.TempDir()
	expect(t, 0, dir, "git", "init", "-q", "-b", "main")
	return dir
}

func newSetting() string { return "DB_PASSWORD=" + rand.Text() + "\n" }

type zeros struct{}

func (zeros) Read(p []byte) (int, error) {
	clear(p)
	return len(p), nil
}

// zipOf returns a zip file with copies of one compressed member.
func zipOf(t *testing.T, copies int, content io.Reader) []byte {
	var one, all bytes.Buffer
	w := zip.NewWriter(&one)
	member, _ := w.Create("member")
	_, err := io.Copy(member, content)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	r, err := zip.NewReader(bytes.NewReader(one.Bytes()), int64(one.Len()))
	w = zip.NewWriter(&all)
	for i := 0; i < copies && err == nil; i++ {
		err = w.Copy(r.File[0])
	}
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return all.Bytes()
}

func TestZipBombIsIncomplete(t *testing.T) {
	t.Parallel()
	conclave, dir := harness.Binary(t, harness.Build{}), t.TempDir()
	bomb := zipOf(t, 16, io.LimitReader(zeros{}, 16<<20))
	for range 3 { // 1 TiB
		bomb = zipOf(t, 16, bytes.NewReader(bomb))
	}
	write(t, filepath.Join(dir, "bomb.zip"), string(bomb))
	o := measure(t, 2, dir, conclave, "scan")
	if !strings.Contains(o.stderr, "bomb.zip: the archive expands to more than") || o.peakMiB >= 256 {
		t.Fatalf("peak memory is %d MiB\n%s", o.peakMiB, o.stderr)
	}
	harness.Report(t, "below 256 MiB", "peak memory %d MiB", o.peakMiB)
}

func TestPreCommitFramework(t *testing.T) {
	testsize.FullOnly(t, "it needs pre-commit")
	if _, err := exec.LookPath("pre-commit"); err != nil {
		t.Skip("needs pre-commit (Debian package pre-commit)")
	}
	t.Setenv("PATH", filepath.Dir(harness.Binary(t, harness.Build{}))+":"+os.Getenv("PATH"))
	t.Setenv("PRE_COMMIT_HOME", t.TempDir())
	hooks, repo := newRepository(t), newRepository(t)
	expect(t, 0, hooks, "cp", filepath.Join(harness.Root(), ".pre-commit-hooks.yaml"), ".")
	expect(t, 0, hooks, "sh", "-c", "git add . && git commit -qm hooks && git tag v1")
	write(t, filepath.Join(repo, ".pre-commit-config.yaml"), "repos:\n- repo: "+hooks+"\n  rev: v1\n  hooks:\n  - id: conclave-scan\n")
	expect(t, 0, repo, "sh", "-c", "pre-commit install && git add . && git commit -m clean")

	write(t, filepath.Join(repo, ".env"), newSetting())
	if o := expect(t, 1, repo, "sh", "-c", "git add . && git commit -m leak"); !strings.Contains(o.stderr, "env-file") {
		t.Fatal(o.stderr)
	}
	// The framework's hook keeps working behind ours.
	expect(t, 0, repo, "sh", "-c", "git rm -qf .env && conclave scan install-hook && echo text > README && git add .")
	if o := expect(t, 0, repo, "git", "commit", "-m", "both hooks"); !strings.Contains(o.stderr, "Passed") {
		t.Fatal(o.stderr)
	}
	expect(t, 0, repo, "sh", "-c", "pre-commit install && git commit --allow-empty -m again && conclave scan install-hook --remove")

	write(t, filepath.Join(repo, ".env"), newSetting())
	expect(t, 0, repo, "sh", "-c", "git add . && git commit --no-verify -m leak && echo >>.env && git commit -am 'nothing new'")
	expect(t, 1, repo, "pre-commit", "run", "--all-files")
}

func TestSARIFValidates(t *testing.T) {
	testsize.FullOnly(t, "it installs an npm package")
	if _, err := exec.LookPath("npm"); err != nil {
		t.Skip("needs npm (Debian package npm)")
	}
	t.Setenv("DOTNET_SYSTEM_GLOBALIZATION_INVARIANT", "1")
	conclave, repo, tools := harness.Binary(t, harness.Build{}), newRepository(t), t.TempDir()
	expect(t, 0, tools, "npm", "install", "--prefix", ".", "--ignore-scripts", "--no-audit", "--no-fund", "@microsoft/sarif-multitool-linux@5.7.0")
	validator := filepath.Join(tools, "node_modules/@microsoft/sarif-multitool-linux/Sarif.Multitool")
	expect(t, 0, tools, "chmod", "+x", validator)
	// The validator exits with code 0 even if it finds errors.
	errorsIn := func(log string) (n int) {
		write(t, filepath.Join(tools, "in.sarif"), log)
		run(t, tools, validator, "validate", "in.sarif", "--output", "out.sarif", "--log", "ForceOverwrite", "--level", "Error")
		var report struct{ Runs []struct{ Results []any } }
		if err := json.Unmarshal([]byte(expect(t, 0, tools, "cat", "out.sarif").stdout), &report); err != nil {
			t.Fatal(err)
		}
		t.Log(report)
		return len(report.Runs[0].Results)
	}
	write(t, filepath.Join(repo, "a [b] é#1.env"), newSetting())
	write(t, filepath.Join(repo, "c:d.env"), newSetting())
	expect(t, 0, repo, "sh", "-c", "git add . && git commit -qm 'Use https://ci:"+rand.Text()+"@git.internal'")
	for _, args := range [][]string{{"--git"}, {".", "missing"}, {"--host", repo}, {"--staged"}} {
		if errorsIn(run(t, repo, append([]string{conclave, "scan", "--format", "sarif"}, args...)...).stdout) > 0 {
			t.Errorf("the log of %v is invalid", args)
		}
	}
	valid := expect(t, 3, repo, conclave, "scan", "--format", "sarif").stdout
	if errorsIn(strings.ReplaceAll(valid, `"startLine": 1`, `"startLine": 0`)) == 0 {
		t.Fatal("the validator accepts an invalid log")
	}
}
