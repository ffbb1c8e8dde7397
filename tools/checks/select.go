package main

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// selection is the work of a request.
type selection struct {
	// tests are those that must have a result afterward.
	tests []test
	jobs  []job
}

// job is one go test command.
type job struct {
	dirs []string
	// pattern is the value of -run.
	pattern      string
	instrumented bool
	tests        []test
}

func selectTests(q request, code *source, table []promise) (selection, error) {
	topLevel, subtests, _ := strings.Cut(q.pattern, "/")
	pattern, err := regexp.Compile(topLevel)
	if err != nil {
		return selection{}, fmt.Errorf("RUN must be a regular expression: %w", err)
	}
	dirs, named, err := resolveTargets(q, table)
	if err != nil {
		return selection{}, err
	}
	if q.level == testsize.LevelUnit {
		dirs = slices.DeleteFunc(dirs, func(dir string) bool { return code.heavyDirs[dir] })
	}
	// A run of all tests also expects those that no package compiles, and reports them as missing.
	expectsAll := q.isWhole() && q.level != testsize.LevelUnit
	var s selection
	for _, t := range code.tests {
		targeted := expectsAll || slices.Contains(dirs, t.dir) || slices.Contains(named, t)
		if targeted && pattern.MatchString(t.name) && code.isCompiledAt(q.level, t) {
			s.tests = append(s.tests, t)
		}
	}
	if len(s.tests) == 0 {
		return s, fmt.Errorf("%s has no test for T=%q and RUN=%q", q.level.Command(), strings.Join(q.targets, " "), q.pattern)
	}
	if q.pattern != "" || hasOwnTests(q.level) {
		dirs = nil
	}
	s.jobs = planJobs(q.level, code, dirs, s.tests, subtests)
	return s, nil
}

// hasOwnTests reports whether a level runs only the tests that declare it.
func hasOwnTests(level testsize.Level) bool {
	return level == testsize.LevelBench || level == testsize.LevelStress
}

// isCompiledAt reports whether a level passes a test to go test. The test can still skip itself.
func (s *source) isCompiledAt(level testsize.Level, t test) bool {
	switch {
	case hasOwnTests(level):
		return s.levels[t] == level
	case level == testsize.LevelUnit && s.instrumented[t]:
		return false
	}
	return !t.benchmark()
}

// resolveTargets returns the packages that the targets select, and the tests of their guarantees.
func resolveTargets(q request, table []promise) (dirs []string, named []test, err error) {
	var patterns []string
	for _, target := range q.targets {
		switch {
		case guaranteeName.MatchString(target):
			tests := testsByGuarantee(table)[target]
			if len(tests) == 0 {
				return nil, nil, fmt.Errorf("%s has no guarantee %s", tablePath, target)
			}
			named = append(named, tests...)
		case strings.HasPrefix(target, "./"), strings.HasPrefix(target, module):
			patterns = append(patterns, target)
		case isDirectory("e2e/" + target):
			patterns = append(patterns, "./e2e/"+target+"/...")
		default:
			return nil, nil, fmt.Errorf("there is no directory e2e/%s; T takes a directory of e2e, a guarantee such as G4, or a package such as ./govern", target)
		}
	}
	if len(q.targets) == 0 {
		patterns = []string{"./..."}
	}
	if len(patterns) > 0 {
		dirs, err = listPackages(q.level, patterns)
	}
	return dirs, named, err
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// listPackages returns the directories of the packages that have tests at a level.
func listPackages(level testsize.Level, patterns []string) ([]string, error) {
	const format = "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}"
	list := exec.Command("go", append([]string{"list", "-find", tagsFlag(level), "-f", format}, patterns...)...)
	list.Stderr = os.Stderr
	out, err := list.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w", err)
	}
	return strings.Fields(strings.ReplaceAll(string(out), module, "")), nil
}

// planJobs returns the commands that run the tests. The plain build runs wholeDirs without a
// filter, which includes their examples. At full size, each package has its own job.
func planJobs(level testsize.Level, code *source, wholeDirs []string, tests []test, subtests string) (jobs []job) {
	type kind struct{ instrumented, filtered bool }
	groups := map[kind]map[string][]test{{}: {}, {filtered: true}: {}, {true, true}: {}}
	for _, dir := range wholeDirs {
		groups[kind{}][dir] = nil
	}
	for _, t := range tests {
		k := kind{code.instrumented[t], code.instrumented[t] || !slices.Contains(wholeDirs, t.dir)}
		groups[k][t.dir] = append(groups[k][t.dir], t)
	}
	for _, k := range []kind{{}, {filtered: true}, {true, true}} {
		dirs := slices.SortedFunc(maps.Keys(groups[k]), code.slowFirst)
		size := max(len(dirs), 1)
		if level.FullSize() {
			size = 1
		}
		for chunk := range slices.Chunk(dirs, size) {
			j := job{dirs: chunk, instrumented: k.instrumented}
			for _, dir := range chunk {
				j.tests = append(j.tests, groups[k][dir]...)
			}
			if k.filtered {
				j.pattern = patternFor(j.tests, subtests)
			}
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// slowFirst orders packages so that a run does not end with one slow package on an idle machine.
func (s *source) slowFirst(a, b string) int {
	rank := func(dir string) int {
		if s.heavyDirs[dir] || strings.HasPrefix(dir, "e2e/") {
			return 0
		}
		return 1
	}
	return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(a, b))
}

func patternFor(tests []test, subtests string) string {
	var names []string
	for _, t := range tests {
		names = append(names, t.name)
	}
	pattern := "^(" + strings.Join(names, "|") + ")$"
	if subtests != "" {
		pattern += "/" + subtests
	}
	return pattern
}
