package main

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"runtime"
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

// printPromises prints a line for each promise whose tests were all selected.
func printPromises(out io.Writer, v verdict, table []promise, selected []test) {
	fmt.Fprintln(out)
	for _, p := range table {
		if slices.ContainsFunc(p.tests, func(t test) bool { return !slices.Contains(selected, t) }) {
			continue
		}
		word, reasons := v.ofPromise(p)
		fmt.Fprintf(out, "%-4s  %s  %s\n", word, strings.Join(p.guarantees, " "), p.text)
		for _, why := range reasons {
			fmt.Fprintf(out, "        %s\n", why)
		}
	}
}

// printNotes prints the figures and other attributes of each test.
func printNotes(out io.Writer, r *results) {
	for _, x := range r.inOrder {
		var lines []string
		for _, n := range x.notes {
			lines = append(lines, n.key+": "+n.value)
		}
		printList(out, x.String(), lines)
	}
}

func printSlowest(out io.Writer, r *results) {
	tests := slices.DeleteFunc(slices.Clone(r.inOrder), func(x *result) bool { return x.name == "" || x.top() != x.test || x.seconds < 10 })
	slices.SortStableFunc(tests, func(a, b *result) int { return cmp.Compare(b.seconds, a.seconds) })
	var lines []string
	for _, x := range tests[:min(20, len(tests))] {
		lines = append(lines, fmt.Sprintf("%7.1fs  %s", x.seconds, x))
	}
	printList(out, "The slowest tests:", lines)
}

// printSummary lists the skipped tests by what they need, then the gaps and the failed tests.
func printSummary(out io.Writer, r *results, gaps []string) {
	skips := map[string][]string{}
	var failures []string
	for _, x := range r.inOrder {
		switch {
		case x.outcome == failed && x.name == "":
			failures = append(failures, "package "+x.dir)
		case x.outcome == failed:
			failures = append(failures, "  "+x.String())
		case x.outcome == skipped && x.name != "":
			skips[x.skipReason()] = append(skips[x.skipReason()], x.String())
		}
	}
	for _, reason := range slices.Sorted(maps.Keys(skips)) {
		printList(out, "Skipped: "+reason, skips[reason])
	}
	printList(out, "Incomplete:", gaps)
	printList(out, "Failed:", failures)
	fmt.Fprintln(out)
	printTotals(out, r)
}

func printList(out io.Writer, title string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprintf(out, "\n%s\n  %s\n", title, strings.Join(lines, "\n  "))
	}
}

// printTotals counts top-level tests. One with a skipped subtest counts as skipped.
func printTotals(out io.Writer, r *results) {
	counts, later := map[outcome]int{}, map[testsize.Level]bool{}
	for _, x := range r.inOrder {
		if x.name != "" && x.top() == x.test {
			outcome, _ := r.outcome(x.test)
			counts[outcome]++
		}
		if x.outcome == deferred {
			later[x.level] = true
		}
	}
	var commands []string
	for _, level := range slices.Sorted(maps.Keys(later)) {
		commands = append(commands, level.Command())
	}
	if len(commands) > 0 {
		fmt.Fprintf(out, "More tests run in: %s\n", strings.Join(commands, ", "))
	}
	fmt.Fprintf(out, "%d passed, %d failed, %d skipped\n", counts[passed], counts[failed], counts[skipped])
}

// printMachine says what the figures of a run were measured on.
func printMachine(out io.Writer) {
	commit, err := exec.Command("git", "describe", "--always", "--dirty").Output()
	if err != nil {
		commit = []byte("unknown")
	}
	fmt.Fprintf(out, "Commit %s, %s, %s/%s, %d cores\n", strings.TrimSpace(string(commit)), runtime.Version(), runtime.GOOS, runtime.GOARCH, runtime.NumCPU())
}
