package main

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// verdict evaluates the results of a request.
type verdict struct {
	request
	code    *source
	results *results
}

// forbidsSkips reports whether a test that lacks a program or root fails the run.
func (v verdict) forbidsSkips() bool {
	return v.level.FullSize() || v.level == testsize.LevelCI && v.isWhole()
}

// forbidsMissing reports whether a test without a result fails the run. The first level and other
// systems than Linux do not compile all tests.
func (v verdict) forbidsMissing() bool {
	return v.level != testsize.LevelUnit && runtime.GOOS == "linux"
}

// gaps describes the tests that should have passed, and neither passed nor failed.
func (v verdict) gaps(tests []test) (gaps []string) {
	for _, t := range tests {
		switch outcome, why := v.results.outcome(t); {
		case outcome == missing && v.forbidsMissing():
			gaps = append(gaps, why)
		case outcome == skipped && v.forbidsSkips():
			gaps = append(gaps, why)
		case v.isDeferredToNoRun(t):
			gaps = append(gaps, t.String()+" never runs: testsize.Bench or testsize.Stress must be its first line")
		}
	}
	return gaps
}

// isDeferredToNoRun reports whether a test or subtest names a level that would not select it.
func (v verdict) isDeferredToNoRun(t test) bool {
	x := v.results.byTest[t]
	return x != nil && slices.ContainsFunc(append([]*result{x}, x.children...), func(c *result) bool {
		return hasOwnTests(c.level) && v.code.levels[t] != c.level
	})
}

// unmatchedPattern describes a pattern for subtests that selected none, which go test accepts.
func (v verdict) unmatchedPattern() []string {
	isSubtest := func(x *result) bool { return x.top() != x.test }
	if !strings.Contains(v.pattern, "/") || slices.ContainsFunc(v.results.inOrder, isSubtest) {
		return nil
	}
	return []string{fmt.Sprintf("no subtest matches %q", v.pattern)}
}

// uncheckedGuarantees describes each guarantee without a passed test in a whole run of CI.
func (v verdict) uncheckedGuarantees(table []promise) (gaps []string) {
	if v.level != testsize.LevelCI || !v.isWhole() {
		return nil
	}
	tests := testsByGuarantee(table)
	for _, name := range slices.Sorted(maps.Keys(tests)) {
		if !slices.ContainsFunc(tests[name], v.hasPassed) {
			gaps = append(gaps, "no test of "+name+" passed; each guarantee needs one that runs in CI")
		}
	}
	return gaps
}

func (v verdict) hasPassed(t test) bool {
	outcome, _ := v.results.outcome(t)
	return outcome == passed
}

// ofPromise returns the word that describes a promise's tests, and why some of them did not pass.
func (v verdict) ofPromise(p promise) (word string, reasons []string) {
	worst := passed
	for _, t := range p.tests {
		outcome, why := v.results.outcome(t)
		if outcome > deferred {
			worst, reasons = max(worst, outcome), append(reasons, why)
		}
	}
	switch {
	case worst == skipped:
		return "SKIP", reasons
	case worst != passed:
		return "FAIL", reasons
	case slices.ContainsFunc(p.tests, v.hasPassed):
		return "PASS", nil
	}
	return "SOAK", nil
}
