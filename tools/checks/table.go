package main

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
)

const tablePath = "e2e/promises.tsv"

// schedule says where the tests of a promise run.
type schedule string

const (
	inCI    schedule = "ci" // short on every commit, and at full size in make soak
	inSoak  schedule = "soak"
	inBench schedule = "bench"
)

// promise is a row of the table, whose header explains the columns.
type promise struct {
	topic, name string
	guarantees  []string
	runs        schedule
	text        string
	tests       []test
}

func (p promise) id() string { return p.topic + "/" + p.name }

// parseTable reports all wrong rows at once. A name that matches none of the tests is an error.
func parseTable(text string, all []test) (table []promise, err error) {
	var problems []error
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		p, err := parseRow(line, all)
		if err == nil && slices.ContainsFunc(table, func(o promise) bool { return o.id() == p.id() }) {
			err = fmt.Errorf("%s is listed twice", p.id())
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("%s:%d: %w", tablePath, i+1, err))
		}
		table = append(table, p)
	}
	return table, errors.Join(problems...)
}

func parseRow(line string, all []test) (promise, error) {
	f := strings.Split(line, "\t")
	if len(f) != 6 || slices.Contains(f, "") {
		return promise{}, errors.New("a row needs 6 columns, each separated by one tab")
	}
	p := promise{topic: f[0], name: f[1], guarantees: strings.Fields(strings.TrimPrefix(f[2], "-")), runs: schedule(f[3]), text: f[4]}
	if !slices.Contains([]schedule{inCI, inSoak, inBench}, p.runs) {
		return p, fmt.Errorf("the fourth column is %q; use ci, soak or bench", p.runs)
	}
	var problems []error
	for pattern := range strings.FieldsSeq(f[5]) {
		before := len(p.tests)
		for _, t := range all {
			if ok, _ := path.Match(pattern, t.String()); ok && (!t.benchmark() || p.runs == inBench) {
				p.tests = append(p.tests, t)
			}
		}
		if len(p.tests) == before {
			problems = append(problems, fmt.Errorf("no test matches %s", pattern))
		}
	}
	return p, errors.Join(problems...)
}

// choose returns the promises with one of the schedules that a topic, a guarantee or "topic/name"
// selects.
func choose(table []promise, topic string, when []schedule) (chosen []promise, err error) {
	var topics []string
	for _, p := range table {
		if !slices.Contains(when, p.runs) {
			continue
		}
		topics = append(topics, p.topic)
		if topic == "" || topic == p.topic || topic == p.id() || slices.Contains(p.guarantees, topic) {
			chosen = append(chosen, p)
		}
	}
	if len(chosen) == 0 {
		slices.Sort(topics)
		return nil, fmt.Errorf("this target has nothing to run for %q; use a guarantee such as G1, a row of %s as topic/name, or one of: %s",
			topic, tablePath, strings.Join(slices.Compact(topics), ", "))
	}
	return chosen, nil
}

// testsOf returns each test of the promises once.
func testsOf(table []promise) (tests []test) {
	for _, p := range table {
		for _, t := range p.tests {
			if !slices.Contains(tests, t) {
				tests = append(tests, t)
			}
		}
	}
	return tests
}
