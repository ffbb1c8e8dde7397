//go:build linux

package harness

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

// Bench is the test program of a package.
type Bench struct {
	t               testing.TB
	program, folder string
}

// Benchmarks builds the tests of a package as they were at a commit, or for "" as they are.
func Benchmarks(t testing.TB, commit, folder string) Bench {
	t.Helper()
	name := strings.ReplaceAll(folder, "/", "-") + ".test"
	if commit != "" {
		return Bench{t, earlier(t, commit, name, func(source string) (string, error) { return filepath.Join(source, folder), nil }), folder}
	}
	program := filepath.Join(t.TempDir(), name)
	if out, err := command("go", "test", "-c", "-o", program, "./"+folder).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return Bench{t, program, folder}
}

// Cost is that of one operation of a benchmark.
type Cost struct{ Nanoseconds, Bytes, Allocations float64 }

var benchResult = regexp.MustCompile(`(?m)^Benchmark(\S+?)(?:-\d+)?\s+\d+\s+([\d.]+) ns/op.*\s(\d+) B/op\s+(\d+) allocs/op`)

// Run runs the benchmarks that match a pattern, each as long as -benchtime says, and returns their
// results by names such as "Do/read".
func (b Bench) Run(pattern, benchtime string) map[string]Cost {
	b.t.Helper()
	run := exec.Command(b.program, "-test.run=^$", "-test.bench=^("+pattern+")$", "-test.benchmem", "-test.benchtime="+benchtime)
	run.Dir = filepath.Join(Root(), b.folder)
	out, err := run.Output()
	if err != nil {
		b.t.Fatalf("%v\n%s", err, out)
	}
	costs := map[string]Cost{}
	for _, line := range benchResult.FindAllStringSubmatch(string(out), -1) {
		var c Cost
		for i, field := range []*float64{&c.Nanoseconds, &c.Bytes, &c.Allocations} {
			*field, _ = strconv.ParseFloat(line[2+i], 64) // digits
		}
		costs[line[1]] = c
	}
	return costs
}
