//go:build accept && linux

package compat

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// A fixture compares every read, but few writes. The exchanges of transport/vaulthttp have the
// writes, and that package checks them against today's server. They are recorded again after a
// change, so this test checks that they keep the requests, statuses and fields of the release.
func TestExchangesOfTheRelease(t *testing.T) {
	t.Parallel()
	before, now := readExchanges(t, harness.Source(t, harness.NewestRelease)), readExchanges(t, harness.Root())
	for _, problem := range brokenExchanges(before, now, newest().corrections(t)) {
		t.Error(problem)
	}
}

func TestBrokenExchangesAreReported(t *testing.T) {
	t.Parallel()
	exchanges := func(status int, body any) map[string][]answer {
		return map[string][]answer{"write": {{Status: status, Answer: body}}}
	}
	before := exchanges(200, map[string]any{"id": "a"})
	for want, now := range map[string]map[string][]answer{
		"status was 200 and is 204": exchanges(204, nil),
		"id was a and is 1":         exchanges(200, map[string]any{"id": 1.0}),
		"edited or removed":         nil,
	} {
		if got := fmt.Sprint(brokenExchanges(before, now, nil)); !strings.Contains(got, want) {
			t.Errorf("want %q in %s", want, got)
		}
	}
}

// brokenExchanges pairs each released exchange with one of today's, and describes those that have
// no compatible partner.
func brokenExchanges(before, now map[string][]answer, corrected []correction) (problems []string) {
	for name, all := range before {
		unpaired := slices.Clone(now[name])
		for _, was := range all {
			switch i := slices.IndexFunc(unpaired, func(is answer) bool { return shapeChanges(was, is, corrected) == nil }); {
			case i >= 0:
				unpaired = slices.Delete(unpaired, i, i+1)
			case len(unpaired) == 0:
				problems = append(problems, name+": the exchange was edited or removed; keep it, and add another")
			default:
				problems = append(problems, name+": "+strings.Join(shapeChanges(was, unpaired[0], corrected), "; "))
			}
		}
	}
	return problems
}

// shapeChanges describes a changed status, or the fields that are missing or have another type.
func shapeChanges(was, is answer, corrected []correction) (changes []string) {
	add := func(field string, before, after any) {
		if !slices.ContainsFunc(corrected, func(c correction) bool { return c.allows(was.String(), field, before, after) }) {
			changes = append(changes, fmt.Sprintf("%s was %v and is %v", field, before, after))
		}
	}
	if was.Status != is.Status {
		add("status", was.Status, is.Status)
		return changes
	}
	differences("", was.Answer, is.Answer, func(field string, before, after any) {
		if before != nil && after != varies && reflect.TypeOf(before) != reflect.TypeOf(after) {
			add(field, before, after)
		}
	})
	return changes
}

var (
	exchange = regexp.MustCompile(`(?s)^([A-Z]+) (\S+)\n(.*?)----\n(\d+)(.*)$`)
	// directives are the lines of an exchange that are not sent.
	directives = regexp.MustCompile(`(?m)^(#|[=~] ).*\n?`)
)

// readExchanges returns the recorded responses of a source tree, by file and request.
func readExchanges(t *testing.T, source string) map[string][]answer {
	files, err := filepath.Glob(filepath.Join(source, "transport/vaulthttp/testdata/exchanges/*.txt"))
	if len(files) == 0 {
		t.Fatalf("%s has no exchanges: %v", source, err)
	}
	all := map[string][]answer{}
	for _, file := range files {
		for block := range strings.SplitSeq(readFile(t, file), "\n\n") {
			if block = strings.TrimSpace(directives.ReplaceAllString(block, "")); block == "" {
				continue
			}
			m := exchange.FindStringSubmatch(block)
			if m == nil {
				t.Fatalf("%s: cannot parse %q", file, block)
			}
			a := answer{request: request{Method: m[1], Path: m[2], Body: strings.Join(strings.Fields(m[3]), " ")}}
			a.Status, _ = strconv.Atoi(m[4]) // digits
			if err := json.Unmarshal([]byte(m[5]), &a.Answer); err != nil && m[5] != "" {
				t.Fatalf("%s: %s: %v", file, a, err)
			}
			name := filepath.Base(file) + ": " + a.String()
			all[name] = append(all[name], a)
		}
	}
	return all
}
