package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

const module = "github.com/conclave-secrets/conclave/"

// outcome is ordered: the verdict on several tests is the largest of their outcomes.
type outcome int

const (
	passed outcome = iota + 1
	// deferred is a skip from testsize, because the test belongs to another level.
	deferred
	skipped
	missing
	failed
)

var outcomes = map[string]outcome{"pass": passed, "skip": skipped, "fail": failed}

// note is an attribute of a test, such as a figure; see e2e/harness.
type note struct{ key, value string }

// result is that of a test, or of a whole package if the name is empty.
type result struct {
	test
	outcome outcome // zero while the test runs
	seconds float64
	output  []string
	notes   []note
	// level is the one that testsize named when it skipped the test.
	level testsize.Level
	// children are the subtests at any depth, on a top-level test.
	children []*result
}

// results collects the events of go test -json.
type results struct {
	byTest  map[test]*result
	inOrder []*result
}

func newResults() *results { return &results{byTest: map[test]*result{}} }

func (r *results) of(t test) *result {
	x := r.byTest[t]
	if x == nil {
		x = &result{test: t}
		r.byTest[t], r.inOrder = x, append(r.inOrder, x)
		if top := t.top(); top != t {
			r.of(top).children = append(r.of(top).children, x)
		}
	}
	return x
}

// event is described by go doc cmd/test2json.
type event struct {
	Action, Package, Test, Output, Key, Value string
	Elapsed                                   float64
}

// framing matches the lines that go test prints around the output of a test.
var framing = regexp.MustCompile(`^(=== |\s*--- (PASS|FAIL|SKIP):)`)

var cachedLine = regexp.MustCompile(`^ok\s.*\(cached\)`)

// read adds the events of a go test command, and returns those that are not output.
func (r *results) read(events io.Reader, out *progress) (summary []event, err error) {
	for d := json.NewDecoder(events); ; {
		var e event
		if err := d.Decode(&e); errors.Is(err, io.EOF) {
			return summary, nil
		} else if err != nil {
			return nil, fmt.Errorf("reading the output of go test: %w", err)
		}
		r.add(e, out)
		if e.Output == "" {
			summary = append(summary, e)
		}
	}
}

// add records an event, and prints a failure or the end of a package.
func (r *results) add(e event, out *progress) {
	if e.Package == "" { // the compiler's output
		fmt.Fprint(out, e.Output)
		return
	}
	x := r.of(test{strings.TrimPrefix(e.Package, module), e.Test})
	switch {
	case e.Action == "start":
		x.output = nil
		out.started(x.dir)
	case e.Action == "run" && x.outcome != failed:
		x.outcome, x.output = 0, nil
	case e.Action == "output" && !framing.MatchString(e.Output):
		x.output = append(x.output, e.Output)
	case e.Action == "attr" && e.Key == testsize.LevelAttribute:
		x.level = testsize.Level(e.Value)
	case e.Action == "attr":
		x.notes = append(x.notes, note{e.Key, e.Value})
	case outcomes[e.Action] != 0:
		x.end(outcomes[e.Action], e.Elapsed)
		r.ended(x, out)
	}
}

// end sets the outcome. A package that runs in both builds keeps its failure from the first.
func (x *result) end(o outcome, seconds float64) {
	if o == skipped && x.level != "" {
		o = deferred
	}
	x.outcome, x.seconds = max(x.outcome, o), seconds
}

func (r *results) ended(x *result, out *progress) {
	if x.name == "" {
		for _, t := range r.inOrder {
			if t.dir == x.dir && t.outcome == 0 { // cut short by a panic or the timeout
				t.outcome = failed
				printFailure(out, t)
			}
		}
	}
	switch {
	case x.outcome == failed && x.name == "":
		fmt.Fprint(out, excerpt(x.output))
		out.ended(x.dir, "FAIL", fmt.Sprintf("%.1fs", x.seconds))
	case x.outcome == failed:
		printFailure(out, x)
	case x.name == "" && slices.ContainsFunc(x.output, cachedLine.MatchString):
		out.ended(x.dir, "ok", "unchanged")
	case x.name == "":
		out.ended(x.dir, "ok", fmt.Sprintf("%.1fs", x.seconds))
	case x.outcome == passed:
		x.output = nil
	}
}

// outcome returns the worst outcome of a test and its subtests, and describes it. A deferred
// subtest does not change the outcome.
func (r *results) outcome(t test) (worst outcome, why string) {
	x := r.byTest[t]
	if x == nil {
		return missing, t.String() + " did not run"
	}
	for _, c := range append([]*result{x}, x.children...) {
		switch {
		case c.outcome == 0 || c.outcome == failed:
			return failed, c.String() + " failed"
		case c.outcome == skipped && worst < skipped:
			worst, why = skipped, c.String()+" was skipped: "+c.skipReason()
		}
	}
	return max(worst, x.outcome), why
}

var logLine = regexp.MustCompile(`^\s+\w+\.go:\d+: `)

// skipReason is the last message of a test.
func (x *result) skipReason() string {
	for _, line := range slices.Backward(x.output) {
		if at := logLine.FindStringIndex(line); at != nil {
			return strings.TrimSpace(line[at[1]:])
		}
	}
	return "no reason is given"
}

func (r *results) failed() bool {
	return slices.ContainsFunc(r.inOrder, func(x *result) bool { return x.outcome == failed || x.outcome == 0 })
}
