// Command checks runs the tests behind the Makefile's targets and prints the verdicts of
// e2e/promises.tsv from their JSON output. Run it in the root of the repository.
//
//	checks test            the package tests, except the heavy ones
//	checks test-changed    the same, except in packages whose result Go has cached
//	checks test-chosen REGEXP PACKAGE...
//	                       the matching tests of some packages
//	checks accept [TOPIC]  the heavy and the end-to-end tests, or all tests of a topic
//	checks verdicts        judge test and accept together; a missing or skipped test fails
//	checks soak [TOPIC]    the gates at full size
//	checks bench [TOPIC]   the measurements
package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
)

var errFailed = errors.New("the checks failed")

func main() {
	if err := run(os.Stdout, os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(out io.Writer, args []string) error {
	if len(args) >= 2 && args[0] == "test-chosen" {
		return runChosenTests(out, args[2:], args[1])
	}
	if len(args) == 0 || len(args) > 2 {
		return errors.New("usage: checks test|test-changed|accept|verdicts|soak|bench [TOPIC], or checks test-chosen REGEXP PACKAGES")
	}
	all, heavy, err := findTests(os.DirFS("."))
	if err != nil {
		return err
	}
	text, err := os.ReadFile(tablePath)
	if err != nil {
		return err
	}
	table, err := parseTable(string(text), all)
	if err != nil {
		return err
	}
	command, topic := args[0], strings.Join(args[1:], "")
	switch command {
	case "test", "test-changed":
		r, err := runPackageTests(out, command, all)
		return errors.Join(err, r.finish(out))
	case "accept":
		if topic != "" {
			return runTopic(out, table, topic, short, inCI)
		}
		r, err := runAcceptanceTests(out, all, heavy)
		printVerdicts(out, withoutLightTests(table, heavy), r, false)
		return errors.Join(err, r.finish(out))
	case "verdicts":
		return judgeSuites(out, table, all)
	case "soak":
		return runTopic(out, table, topic, full, inCI, inSoak)
	case "bench":
		return runTopic(out, table, topic, full, inBench)
	}
	return fmt.Errorf("unknown command %q; use test, test-changed, accept, verdicts, soak or bench", command)
}

// withoutLightTests narrows the promises to the tests that make accept runs.
func withoutLightTests(table []promise, heavy []test) (narrowed []promise) {
	for _, p := range table {
		tests := slices.DeleteFunc(slices.Clone(p.tests), func(t test) bool { return !t.endToEnd() && !slices.Contains(heavy, t) })
		if others := len(p.tests) - len(tests); others > 0 {
			p.text += fmt.Sprintf(" (Without its %d tests in make test.)", others)
		}
		if p.tests = tests; len(tests) > 0 && p.runs == inCI {
			narrowed = append(narrowed, p)
		}
	}
	return narrowed
}

// runTopic runs the promises of a topic, or of all topics for "".
func runTopic(out io.Writer, table []promise, topic string, s size, when ...schedule) error {
	chosen, err := choose(table, topic, when)
	if err != nil {
		return err
	}
	if s == full {
		printMachine(out)
	}
	r, err := runTests(out, testsOf(chosen), s)
	held := printVerdicts(out, chosen, r, s == full)
	if err = errors.Join(err, r.finish(out)); err == nil && s == full && !held {
		err = errors.New("the run is incomplete; install what the skipped tests need")
	}
	return err
}

// judgeSuites is the last word in CI: every test in the repository must have passed, unless the
// table leaves it to make soak or make bench.
func judgeSuites(out io.Writer, table []promise, all []test) error {
	r := newResults()
	for _, target := range []string{"test", "accept"} {
		f, err := os.Open(logFile(target))
		if err != nil {
			return fmt.Errorf("%w; run make test and make accept first", err)
		}
		if err := errors.Join(r.read(f, &progress{out: io.Discard}), f.Close()); err != nil {
			return err
		}
	}
	printVerdicts(out, table, r, false)
	printSlowest(out, r)
	gaps := findGaps(table, all, r)
	for _, gap := range gaps {
		fmt.Fprintln(out, "FAIL ", gap)
	}
	r.printTotals(out)
	if len(gaps) > 0 || r.failed() {
		return errFailed
	}
	return nil
}

// findGaps lists the tests that should have passed in a short run and did not.
func findGaps(table []promise, all []test, r *results) (gaps []string) {
	later, required := map[test]bool{}, map[test]bool{}
	for _, p := range table {
		for _, t := range p.tests {
			later[t] = later[t] || p.runs != inCI
			required[t] = required[t] || p.runs == inCI
		}
	}
	for _, t := range all {
		outcome, why := r.outcome(t)
		if excused := later[t] && !required[t] && outcome == skipped; !t.benchmark() && outcome != passed && !excused {
			gaps = append(gaps, why)
		}
	}
	return gaps
}
