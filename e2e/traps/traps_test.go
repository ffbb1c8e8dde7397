//go:build accept && linux

// Package traps shows that the test of each known trap can fail: with the trap's cure switched off
// (internal/inject), the test must fail with the message that traps.tsv lists. That the tests pass
// with their cures is shown where they live.
package traps

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

type trap struct {
	cure, dir, test string
	message         *regexp.Regexp
}

func readTraps(t *testing.T) (traps []trap) {
	text, err := os.ReadFile("traps.tsv")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		f := strings.Split(strings.TrimSpace(line), "\t")
		if len(f) != 5 || slices.Contains(f, "") {
			t.Fatalf("traps.tsv: a row needs 5 columns: %s", line)
		}
		traps = append(traps, trap{f[0], f[1], f[2], regexp.MustCompile(f[3])})
	}
	return traps
}

// The traps run only in make soak, so CI would not otherwise notice that a test has moved.
func TestTrapsNameExistingTests(t *testing.T) {
	for _, x := range readTraps(t) {
		if !harness.HasTest(x.dir, x.test) {
			t.Errorf("traps.tsv: %s has no test %s, which the trap %s needs", x.dir, x.test, x.cure)
		}
	}
}

func TestTrapsSpringWithoutTheirCure(t *testing.T) {
	testsize.FullOnly(t, "it links many test programs")
	spring(t, readTraps(t), testsize.LevelCI)
}

// The random histories of cluster.TestLinearizable reach these cases only after many operations.
func TestRandomHistoriesNoticeAMissingCure(t *testing.T) {
	testsize.FullOnly(t, "it needs tens of thousands of operations")
	tooOld := regexp.MustCompile("older than its age")
	spring(t, []trap{
		{"read-index", "cluster", "TestLinearizable", regexp.MustCompile("the reads cannot be explained")},
		{"age-applied", "cluster", "TestLinearizable", tooOld},
		{"age-from-before", "cluster", "TestLinearizable", tooOld},
	}, testsize.LevelSoak)
}

func spring(t *testing.T, traps []trap, level testsize.Level) {
	programs := compileOnDemand(t, traps)
	var group errgroup.Group
	group.SetLimit(4) // whatever -parallel says: several wait a minute for what never comes
	for _, x := range traps {
		group.Go(func() error {
			t.Run(x.cure, func(t *testing.T) {
				program, err := programs[x.dir]()
				if err != nil {
					t.Fatal(err)
				}
				if err := x.spring(t.Context(), program, testsize.Variable+"="+string(level), "TMPDIR="+t.TempDir()); err != nil {
					t.Error(err)
				}
			})
			return nil
		})
	}
	_ = group.Wait() // errors are reported by the subtests
}

// compileOnDemand returns, by directory, a function that builds the package's test program once, so
// that selecting one subtest links one program. One command cannot build them all, because several
// packages have the same name.
func compileOnDemand(t *testing.T, traps []trap) map[string]func() (string, error) {
	programs := map[string]func() (string, error){}
	var compiler sync.Mutex // a linker can use 2 GiB
	for _, x := range traps {
		if programs[x.dir] != nil {
			continue
		}
		program := filepath.Join(t.TempDir(), "trap.test")
		programs[x.dir] = sync.OnceValues(func() (string, error) {
			compiler.Lock()
			defer compiler.Unlock()
			c := exec.CommandContext(t.Context(), "go", "test", "-c", "-tags=accept,faults", "-vet=off", "-ldflags=-s", "-o", program, "./"+x.dir)
			c.Dir = harness.Root()
			if out, err := c.CombinedOutput(); err != nil {
				return "", fmt.Errorf("%w\n%s", err, out)
			}
			return program, nil
		})
	}
	return programs
}

// spring runs the test without its cure. It is not verbose, so only a failed test prints its
// messages; a timeout or another failure lacks the expected one.
func (x trap) spring(ctx context.Context, program string, env ...string) error {
	c := exec.CommandContext(ctx, program, "-test.run=^"+x.test+"$", "-test.failfast", "-test.timeout=20m")
	c.Dir = filepath.Join(harness.Root(), x.dir)
	c.Env = slices.Concat(os.Environ(), env, []string{"CONCLAVE_OFF=" + x.cure})
	c.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	out, err := c.CombinedOutput()
	if err == nil {
		return fmt.Errorf("%s.%s passes, is skipped or does not exist although %s is off", x.dir, x.test, x.cure)
	}
	if !x.message.Match(out) {
		return fmt.Errorf("%s.%s fails without saying %q: %w\n%s", x.dir, x.test, x.message, err, messages(out))
	}
	return nil
}

var message = regexp.MustCompile(`(?m)^(\s+\w+\.go:\d+: |panic: |fatal error: ).*$`)

// messages leaves out the logs of nodes.
func messages(out []byte) string {
	all := message.FindAllString(string(out), 10)
	return strings.Join(all, "\n")
}
