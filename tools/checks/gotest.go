package main

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// All suites use the same tags, so that each package is compiled once. make lint runs vet. The
// empty filters override any in GOFLAGS.
var commonFlags = []string{"test", "-tags=accept,faults", "-vet=off", "-run=", "-skip="}

// uncached makes go test run a package even if it has a cached result.
const uncached = "-count=1"

// logDir keeps the JSON output of the runs.
const logDir = "bin/checks"

type size bool

const short, full size = false, true

// command runs short tests concurrently, because they mostly wait. Full-size tests measure, so they
// run one at a time.
func (s size) command(args ...string) *exec.Cmd {
	flags, variable := []string{"-timeout=30m", "-parallel=4"}, testsize.Variable+"="
	if s == full {
		flags, variable = []string{"-timeout=2h", "-parallel=1"}, testsize.Variable+"=1"
	}
	c := exec.Command("go", slices.Concat(commonFlags, flags, args)...)
	c.Stderr = os.Stderr
	c.Env = append(os.Environ(), variable, testsize.LightVariable+"=")
	return c
}

// logFile keeps the JSON output of the last run of a make target.
func logFile(target string) string { return filepath.Join(logDir, target+".json") }

// cacheKey returns a flag that skips no test, and under which Go caches the results. make test
// takes a new one, so that it runs everything and make test-changed can use its results.
func cacheKey(renew bool) (string, error) {
	file := filepath.Join(logDir, "cache-key")
	key, err := os.ReadFile(file)
	if renew || err != nil {
		key = []byte(rand.Text())
		err = errors.Join(os.MkdirAll(logDir, 0o755), os.WriteFile(file, key, 0o644))
	}
	return "-skip=^" + string(key) + "$", err
}

// runPackageTests is make test or make test-changed.
func runPackageTests(out io.Writer, target string, all []test) (*results, error) {
	r := newResults()
	key, err := cacheKey(target == "test")
	if err != nil {
		return r, err
	}
	packages, tests, err := selectPackages(all, false)
	if err != nil {
		return r, err
	}
	c := short.command(append([]string{"-json", key, "-p=" + strconv.Itoa(runtime.GOMAXPROCS(0)+1)}, packages...)...)
	c.Env = append(c.Env, testsize.LightVariable+"=1")
	err = r.record(out, logFile(target), len(packages), c)
	return r, errors.Join(err, r.absent(tests))
}

// runAcceptanceTests runs the heavy tests, one package at a time, and then the end-to-end tests.
func runAcceptanceTests(out io.Writer, all, heavy []test) (*results, error) {
	r := newResults()
	packages, tests, err := selectPackages(all, true)
	if err != nil {
		return r, err
	}
	commands := short.commandsFor(heavy)
	count := len(commands) + len(packages)
	commands = append(commands, short.command(append([]string{"-json", uncached}, packages...)...))
	err = r.record(out, logFile("accept"), count, commands...)
	return r, errors.Join(err, r.absent(slices.Concat(heavy, tests)))
}

// selectPackages returns the packages with tests inside or outside e2e, and their tests.
func selectPackages(all []test, endToEnd bool) (packages []string, tests []test, err error) {
	list := exec.Command("go", "list", "-e", "-tags=accept,faults", "-f", "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}", "./...")
	list.Stderr = os.Stderr
	listed, err := list.Output()
	if err != nil {
		return nil, nil, fmt.Errorf("go list: %w", err)
	}
	other := func(t test) bool { return t.endToEnd() != endToEnd }
	packages = slices.DeleteFunc(strings.Fields(string(listed)), func(p string) bool { return other(test{dir: strings.TrimPrefix(p, module)}) })
	return packages, slices.DeleteFunc(slices.Clone(all), other), nil
}

// runTests runs the tests and benchmarks of a topic.
func runTests(out io.Writer, tests []test, s size) (*results, error) {
	r := newResults()
	for _, t := range tests {
		if t.benchmark() {
			r.runBenchmark(out, t)
		}
	}
	commands := s.commandsFor(slices.DeleteFunc(slices.Clone(tests), test.benchmark))
	err := r.record(out, logFile("topic"), len(commands), commands...)
	return r, errors.Join(err, r.absent(tests))
}

// commandsFor returns a command for each package, because names repeat between packages.
func (s size) commandsFor(tests []test) (commands []*exec.Cmd) {
	names := map[string][]string{}
	for _, t := range tests {
		names[t.dir] = append(names[t.dir], t.name)
	}
	for _, dir := range slices.Sorted(maps.Keys(names)) {
		commands = append(commands, s.command("-json", uncached, "-run=^("+strings.Join(names[dir], "|")+")$", "./"+dir))
	}
	return commands
}

// record runs go test commands, and adds their output to the results and to a new log file.
func (r *results) record(out io.Writer, file string, packages int, commands ...*exec.Cmd) (err error) {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	log, err := os.Create(file)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	p := startProgress(out, packages)
	defer p.stop()
	for _, c := range commands {
		events, err := c.StdoutPipe()
		if err == nil {
			err = c.Start()
		}
		if err != nil {
			return err
		}
		if err := r.read(io.TeeReader(events, log), p); err != nil {
			return errors.Join(err, c.Process.Kill(), c.Wait())
		}
		if err := c.Wait(); err != nil && !r.failed() {
			return fmt.Errorf("go test: %w", err)
		}
	}
	return nil
}

// runBenchmark reads plain output, because JSON output has no verdict for a benchmark.
func (r *results) runBenchmark(out io.Writer, t test) {
	text, err := full.command(uncached, "-run=^$", "-bench=^"+t.name+"$", "-benchtime=10s", "./"+t.dir).Output()
	b := r.of(t)
	for line := range strings.Lines(string(text)) {
		if strings.HasPrefix(line, t.name) && strings.Contains(line, " ns/op") {
			b.notes = append(b.notes, note{"figure", strings.Join(strings.Fields(line), " ")})
		}
	}
	if b.outcome = passed; err != nil || len(b.notes) == 0 {
		b.outcome = failed
		fmt.Fprintf(out, "--- FAIL: %s\n%s", t, text)
	}
}

// printMachine says what the figures of a run were measured on.
func printMachine(out io.Writer) {
	commit, err := exec.Command("git", "describe", "--always", "--dirty").Output()
	if err != nil {
		commit = []byte("unknown")
	}
	fmt.Fprintf(out, "Commit %s, %s, %s/%s, %d cores\n", strings.TrimSpace(string(commit)), runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.NumCPU())
}
