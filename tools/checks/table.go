package main

import (
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

const tablePath = "e2e/promises.tsv"

var guaranteeName = regexp.MustCompile(`^G\d+$`)

// promise is a row of the table, whose header explains the columns.
type promise struct {
	guarantees []string
	text       string
	tests      []test
}

func readTable(root string, all []test) ([]promise, error) {
	text, err := os.ReadFile(filepath.Join(root, tablePath))
	if err != nil {
		return nil, err
	}
	return parseTable(string(text), all)
}

// parseTable reports all wrong rows at once. A name that matches none of the tests is an error.
func parseTable(text string, all []test) (table []promise, err error) {
	var problems []error
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		p, err := parseRow(line, all)
		if err != nil {
			problems = append(problems, fmt.Errorf("%s:%d: %w", tablePath, i+1, err))
		}
		table = append(table, p)
	}
	return table, errors.Join(problems...)
}

func parseRow(line string, all []test) (promise, error) {
	f := strings.Split(line, "\t")
	if len(f) != 3 || slices.Contains(f, "") {
		return promise{}, errors.New("a row needs 3 columns, each separated by one tab")
	}
	p := promise{guarantees: strings.Fields(f[0]), text: f[1]}
	var problems []error
	for _, name := range p.guarantees {
		if !guaranteeName.MatchString(name) {
			problems = append(problems, fmt.Errorf("%q is no guarantee; the table lists only guarantees, such as G1", name))
		}
	}
	for pattern := range strings.FieldsSeq(f[2]) {
		dir, name, _ := strings.Cut(pattern, ".")
		before := len(p.tests)
		for _, t := range all {
			if t.dir != dir || t.benchmark() {
				continue
			}
			if matches, _ := path.Match(name, t.name); matches {
				p.tests = append(p.tests, t)
			}
		}
		if len(p.tests) == before {
			problems = append(problems, fmt.Errorf("no test matches %s", pattern))
		}
	}
	return p, errors.Join(problems...)
}

// testsByGuarantee returns the tests of each guarantee in the table.
func testsByGuarantee(table []promise) map[string][]test {
	tests := map[string][]test{}
	for _, p := range table {
		for _, name := range p.guarantees {
			tests[name] = append(tests[name], p.tests...)
		}
	}
	return tests
}
