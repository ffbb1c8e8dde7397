package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/conclave-secrets/conclave/internal/testsupport/instrument"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// logDir keeps the JSON output of the last run of each level.
const logDir = "bin/checks"

// uncached makes go test run a package even if it has a cached result.
const uncached = "-count=1"

// tagsFlag adds the end-to-end tests above the first level. The tag changes only test files.
func tagsFlag(level testsize.Level) string {
	if level == testsize.LevelUnit {
		return "-tags="
	}
	return "-tags=accept"
}

// goTest returns a go test command for a level. make lint runs vet, and the empty filters override
// any in GOFLAGS.
func goTest(b instrument.Build, level testsize.Level, args ...string) *exec.Cmd {
	b.Flags = append([]string{tagsFlag(level)}, b.Flags...) // the build's own tags take precedence
	flags := []string{"-vet=off", "-run=", "-skip="}
	switch level {
	case testsize.LevelUnit:
		flags = append(flags, "-timeout=30m", "-parallel=4", "-p="+strconv.Itoa(runtime.GOMAXPROCS(0)+2))
	case testsize.LevelCI: // more packages than cores would make nodes miss their heartbeats
		flags = append(flags, "-timeout=30m", "-parallel=4", uncached)
	default:
		flags = append(flags, "-timeout=6h", "-parallel=8", uncached)
	}
	c := b.Command("test", append(flags, args...)...)
	c.Stderr = os.Stderr
	c.Env = append(c.Environ(), testsize.Variable+"="+string(level))
	return c
}

func (j job) command(level testsize.Level) (*exec.Cmd, error) {
	args := []string{"-json", "-run=" + j.pattern}
	var b instrument.Build
	if j.instrumented {
		dir, err := filepath.Abs(logDir)
		if err != nil {
			return nil, err
		}
		if b, err = instrument.Prepare(dir, map[string]string{}); err != nil {
			return nil, err
		}
	}
	for _, dir := range j.dirs {
		args = append(args, "./"+dir)
	}
	return goTest(b, level, args...), nil
}

// runner runs the jobs of a request, and adds their output to the results and to a log file.
type runner struct {
	verdict
	out *progress
	log io.Writer
}

// runJobs runs every job, also after a failure.
func runJobs(out io.Writer, v verdict, jobs []job) (err error) {
	if err := os.MkdirAll(logDir, 0o755); err != nil {
		return err
	}
	log, err := os.Create(filepath.Join(logDir, string(v.level)+".json"))
	if err != nil {
		return err
	}
	packages := 0
	for _, j := range jobs {
		packages += len(j.dirs)
	}
	r := runner{v, startProgress(out, packages), log}
	defer r.out.stop()
	for _, j := range jobs {
		if v.level == testsize.LevelSoak {
			err = errors.Join(err, r.runOrResume(j))
			continue
		}
		_, jobErr := r.run(j)
		err = errors.Join(err, jobErr)
	}
	return errors.Join(err, log.Close())
}

// run runs a job, and returns its events without the output. A failed test is no error.
func (r runner) run(j job) (summary []event, err error) {
	for _, t := range j.tests {
		if t.benchmark() {
			r.runBenchmark(t)
		}
	}
	c, err := j.command(r.level)
	if err != nil {
		return nil, err
	}
	events, err := c.StdoutPipe()
	if err != nil {
		return nil, err
	}
	wait, err := start(c)
	if err != nil {
		return nil, err
	}
	summary, err = r.results.read(io.TeeReader(events, r.log), r.out)
	if err != nil {
		return nil, errors.Join(err, c.Process.Kill(), wait())
	}
	if err := wait(); err != nil && !hasFailure(summary) {
		return nil, fmt.Errorf("go test: %w", err)
	}
	return summary, nil
}

func hasFailure(events []event) bool {
	return slices.ContainsFunc(events, func(e event) bool { return outcomes[e.Action] == failed })
}

// runBenchmark reads plain output, because JSON output has no verdict for a benchmark.
func (r runner) runBenchmark(t test) {
	var text strings.Builder
	c := goTest(instrument.Build{}, r.level, "-run=^$", "-bench=^"+t.name+"$", "-benchtime=10s", "./"+t.dir)
	c.Stdout = &text
	wait, err := start(c)
	if err == nil {
		err = wait()
	}
	b := r.results.of(t)
	for line := range strings.Lines(text.String()) {
		if strings.HasPrefix(line, t.name) && strings.Contains(line, " ns/op") {
			b.notes = append(b.notes, note{"figure", strings.Join(strings.Fields(line), " ")})
		}
	}
	b.outcome = passed
	if err != nil || len(b.notes) == 0 {
		b.outcome = failed
		fmt.Fprintf(r.out, "--- FAIL: %s\n%s", t, &text)
	}
}
