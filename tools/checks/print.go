package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func printFailure(out io.Writer, x *result) {
	fmt.Fprintf(out, "--- FAIL: %s (%.1fs)\n%s", x, x.seconds, excerpt(x.output))
}

// excerpt keeps the start and the end of a long output, and every message of a test file between
// them: the logs of nodes would otherwise bury the cause.
func excerpt(lines []string) string {
	const head, tail, most = 20, 60, 200
	var kept []string
	for i, line := range lines {
		if i < head || i >= len(lines)-tail || len(kept) < most && logLine.MatchString(line) {
			kept = append(kept, line)
		}
	}
	if left := len(lines) - len(kept); left > 0 {
		kept = append(kept, fmt.Sprintf("    (%d more lines are in %s)\n", left, logDir))
	}
	return strings.Join(kept, "")
}

// printVerdicts prints a line for each promise, and reports whether all tests that were due passed.
// Figures are printed only at full size, and a measurement is never a PASS.
func printVerdicts(out io.Writer, table []promise, r *results, fullSize bool) (held bool) {
	held = true
	fmt.Fprintln(out)
	for _, p := range table {
		if p.runs != inCI && !fullSize {
			fmt.Fprintf(out, "%-6s  %s  Runs only in make %s.\n", "-", p.id(), p.runs)
			continue
		}
		worst, reasons := passed, []string(nil)
		for _, t := range p.tests {
			if outcome, why := r.outcome(t); outcome != passed {
				worst, reasons = max(worst, outcome), append(reasons, why)
			}
		}
		held = held && worst == passed
		verdict := map[outcome]string{passed: "PASS", skipped: "SKIP", missing: "FAIL", failed: "FAIL"}[worst]
		if worst == passed && p.runs == inBench {
			verdict = "FIGURE"
		}
		fmt.Fprintf(out, "%-6s  %s  %s\n", verdict, p.id(), p.text)
		for _, why := range reasons {
			fmt.Fprintf(out, "          %s\n", why)
		}
		if fullSize {
			printNotes(out, p, r)
		}
	}
	return held
}

func printNotes(out io.Writer, p promise, r *results) {
	for _, t := range p.tests {
		x := r.byTest[t]
		if x == nil {
			continue
		}
		for _, c := range append([]*result{x}, x.children...) {
			for _, n := range c.notes {
				fmt.Fprintf(out, "          %s: %s\n", n.key, n.value)
			}
		}
	}
}

func printSlowest(out io.Writer, r *results) {
	tests := slices.DeleteFunc(slices.Clone(r.inOrder), func(x *result) bool { return x.name == "" || x.top() != x.test })
	slices.SortStableFunc(tests, func(a, b *result) int { return cmp.Compare(b.seconds, a.seconds) })
	fmt.Fprintln(out, "\nThe slowest tests:")
	for _, x := range tests[:min(20, len(tests))] {
		fmt.Fprintf(out, "%7.1fs  %s\n", x.seconds, x)
	}
	fmt.Fprintln(out)
}

// finish lists the failed tests, and the skipped ones by what they need.
func (r *results) finish(out io.Writer) error {
	skips, heavy := map[string][]string{}, map[string]int{}
	var failures []string
	for _, x := range r.inOrder {
		switch {
		case x.outcome == failed && x.name == "":
			failures = append(failures, "package "+x.dir)
		case x.outcome == failed:
			failures = append(failures, "  "+x.String())
		case x.outcome == skipped && x.skipReason() == testsize.HeavyReason:
			heavy[x.dir]++
		case x.outcome == skipped && x.name != "":
			skips[x.skipReason()] = append(skips[x.skipReason()], x.String())
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(heavy)) {
		skips[testsize.HeavyReason] = append(skips[testsize.HeavyReason], fmt.Sprintf("%d in %s", heavy[dir], dir))
	}
	for _, reason := range slices.Sorted(maps.Keys(skips)) {
		fmt.Fprintf(out, "\nSkipped: %s\n  %s\n", reason, strings.Join(skips[reason], "\n  "))
	}
	if len(failures) > 0 {
		fmt.Fprintf(out, "\nFailed:\n  %s\n", strings.Join(failures, "\n  "))
	}
	fmt.Fprintln(out)
	r.printTotals(out)
	if r.failed() {
		return errFailed
	}
	return nil
}

// printTotals counts top-level tests. One with a skipped subtest counts as skipped.
func (r *results) printTotals(out io.Writer) {
	counts := map[outcome]int{}
	for _, x := range r.inOrder {
		if x.name != "" && x.top() == x.test {
			outcome, _ := r.outcome(x.test)
			counts[outcome]++
		}
	}
	fmt.Fprintf(out, "%d passed, %d failed, %d skipped\n", counts[passed], counts[failed], counts[skipped])
}
