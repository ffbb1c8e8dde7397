//go:build linux

package harness

import (
	"fmt"
	"strings"
	"testing"
)

// Report says what a gate has covered, such as the number of rounds. `make soak` prints it below
// the verdict.
func Report(t testing.TB, target, result string, args ...any) {
	attribute(t, "result", fmt.Sprintf(result, args...)+"; target: "+target)
}

// Figure reports a measurement for `make bench` and `make soak` to print. It never fails a test,
// because a timing depends on the machine.
func Figure(t testing.TB, method, target, figure string, args ...any) {
	attribute(t, "figure", fmt.Sprintf(figure, args...))
	attribute(t, "target", target)
	attribute(t, "method", method)
}

// Table reports a Markdown table for the manual, line by line.
func Table(t testing.TB, table string) {
	for line := range strings.SplitSeq(strings.TrimSpace(table), "\n") {
		attribute(t, "table", line)
	}
}

// attribute puts a value, which must be one line, into the JSON output of the test.
func attribute(t testing.TB, key, value string) {
	t.Attr(key, strings.Join(strings.Fields(value), " "))
}
