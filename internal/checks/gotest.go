package main

import (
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

	"github.com/conclave-secrets/conclave/internal/testsize"
)

// All runs use the same tags, so that each package is compiled once. make lint runs vet. The empty
// filters override any in GOFLAGS.
var commonFlags = []string{"test", "-tags=accept,faults", "-count=1", "-vet=off", "-run=", "-skip="}

// logDir keeps the JSON output of the runs.
const logDir = "bin/checks"

type size bool

const short, full size = false, true

// flags runs short tests concurrently, because they mostly wait. Full-size tests measure, so they
// run one at a time.
func (s size) flags() []string {
	if s == full {
		return []string{"-timeout=2h", "-parallel=1"}
	}
	return []string{"-timeout=30m", "-parallel=4", "-p=" + strconv.Itoa(runtime.GOMAXPROCS(0)+1)}
}

func (s size) command(args ...string) *exec.Cmd {
	c := exec.Command("go", slices.Concat(commonFlags, s.flags(), args)...)
	c.Stderr = os.Stderr
	c.Env = append(os.Environ(), testsize.Variable+"=")
	if s == full {
		c.Env = append(c.Env, testsize.Variable+"=1")
	}
	return c
}

// suite is one half of the tests, named after its make target.
type suite struct {
	name     string
	endToEnd bool
}

var packageSuite, endToEndSuite = suite{"test", false}, suite{"accept", true}

func (s suite) log() string { return filepath.Join(logDir, s.name+".json") }

func runSuite(out io.Writer, s suite, all []test) (*results, error) {
	listed, err := exec.Command("go", "list", "-e", "-tags=accept,faults", "-f", "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}", "./...").Output()
	r := newResults()
	if err != nil {
		return r, fmt.Errorf("go list: %w", err)
	}
	other := func(t test) bool { return t.endToEnd() != s.endToEnd }
	packages := slices.DeleteFunc(strings.Fields(string(listed)), func(p string) bool { return other(test{dir: strings.TrimPrefix(p, module)}) })
	err = r.record(out, s.log(), short.command(append([]string{"-json"}, packages...)...))
	return r, errors.Join(err, r.absent(slices.DeleteFunc(slices.Clone(all), other)))
}

// runTests runs the tests package by package, because names repeat between packages.
func runTests(out io.Writer, tests []test, s size) (*results, error) {
	r, names := newResults(), map[string][]string{}
	for _, t := range tests {
		if t.benchmark() {
			r.runBenchmark(out, t)
		} else {
			names[t.dir] = append(names[t.dir], t.name)
		}
	}
	var commands []*exec.Cmd
	for _, dir := range slices.Sorted(maps.Keys(names)) {
		commands = append(commands, s.command("-json", "-run=^("+strings.Join(names[dir], "|")+")$", "./"+dir))
	}
	err := r.record(out, filepath.Join(logDir, "topic.json"), commands...)
	return r, errors.Join(err, r.absent(tests))
}

// record runs go test commands, and adds their output to the results and to a new log file.
func (r *results) record(out io.Writer, file string, commands ...*exec.Cmd) (err error) {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return err
	}
	log, err := os.Create(file)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	for _, c := range commands {
		events, err := c.StdoutPipe()
		if err == nil {
			err = c.Start()
		}
		if err != nil {
			return err
		}
		if err := r.read(io.TeeReader(events, log), out); err != nil {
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
	text, err := full.command("-run=^$", "-bench=^"+t.name+"$", "-benchtime=10s", "./"+t.dir).Output()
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
