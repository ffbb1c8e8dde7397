//go:build accept && linux

package compat

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// varies stands for what was not the same when the release itself was asked twice, such as the time
// that a token has left.
const varies = "<varies>"

// settle returns what two answers to the same request have in common, with varies for the rest.
func settle(a, b any) any {
	switch a := a.(type) {
	case map[string]any:
		if b, ok := b.(map[string]any); ok {
			out := map[string]any{}
			for name := range a {
				out[name] = settle(a[name], b[name])
			}
			return out
		}
	case []any:
		if b, ok := b.([]any); ok && len(a) == len(b) {
			out := make([]any, len(a))
			for i := range a {
				out[i] = settle(a[i], b[i])
			}
			return out
		}
	default:
		if a == b {
			return a
		}
	}
	return varies
}

// differences calls found for each field that was in an answer and is another one now. What is new
// beside them harms no program.
func differences(path string, want, got any, found func(path string, want, got any)) {
	if want == varies {
		return
	}
	switch was := want.(type) {
	case map[string]any:
		if now, ok := got.(map[string]any); ok {
			for name := range was {
				differences(strings.TrimPrefix(path+"."+name, "."), was[name], now[name], found)
			}
			return
		}
	case []any:
		if now, ok := got.([]any); ok && len(was) == len(now) {
			for i := range was {
				differences(fmt.Sprintf("%s.%d", path, i), was[i], now[i], found)
			}
			return
		}
	default:
		if want == got {
			return
		}
	}
	found(path, want, got)
}

// correction is an answer that is not what it was, on purpose.
type correction struct {
	request, field *regexp.Regexp
	reason         string
	grown          bool // it has all that it had, and more
}

// incidental are fields that a node updates in the background: its addresses after it has moved,
// its version, the time of the last read, the counters that its record changes, and the progress of
// the audit log. A report also has its own time.
var incidental = []correction{
	{request: regexp.MustCompile(`^GET sys/(members|ha-status|config/state/sanitized|storage/raft/.*)$`), field: regexp.MustCompile(`addr(ess)?$`)},
	{request: regexp.MustCompile(`GET sys/rotation/`), field: regexp.MustCompile(`\.last_read$|^data\.time$`)},
	{request: regexp.MustCompile(`^GET sys/key-status$`), field: regexp.MustCompile(`^(data\.)?(encryptions|records)$`)},
	{request: regexp.MustCompile(`^GET sys/audit-checkpoint$`), field: regexp.MustCompile(`^data\.(logs|sequence|text|time)`)},
	{request: regexp.MustCompile(`^GET sys/audit-sinks`), field: regexp.MustCompile(`\.nodes\.\d+\.(delivered|lag_\w+|last_delivery)$`)},
	{request: regexp.MustCompile(`^GET sys/webhooks/chat$`), field: regexp.MustCompile(`^data\.waiting$`)}, // an event can be on its way
	{request: regexp.MustCompile(`^GET sys/upgrade-check$`), field: regexp.MustCompile(`\.(version|format)$`)},
}

// prose are the fields with text for people, which can change freely. A description that a user has
// stored is a value.
var prose = []correction{
	{request: regexp.MustCompile(``), field: regexp.MustCompile(`(^|\.)warnings(\.\d+)?$`)},
	{request: regexp.MustCompile(``), field: regexp.MustCompile(`(^|\.)(cubbyhole|identity|sys|token)/\.description$`)},
	{request: regexp.MustCompile(`GET sys/(mounts|auth)/(cubbyhole|identity|sys|token)(/tune)?$`), field: regexp.MustCompile(`description$`)},
	{request: regexp.MustCompile(`GET sys/checklist$`), field: regexp.MustCompile(`\.next$`)},
	{request: regexp.MustCompile(`GET sys/rotation/`), field: regexp.MustCompile(`\.waiting_for\.\d+$`)},
}

// corrections returns those that were made after the release. The unreleased ones are in testdata
// itself, and the others in the directory of the last release that lacked them.
func (r release) corrections(t testing.TB) (all []correction) {
	for _, name := range []string{"corrected.tsv", "grown.tsv"} {
		all = append(all, readCorrections(t, filepath.Join("testdata", name))...)
		for _, before := range releases[slices.Index(releases, r) : len(releases)-1] {
			all = append(all, readCorrections(t, before.file(name))...)
		}
	}
	return append(all, incidental...)
}

func readCorrections(t testing.TB, file string) (all []correction) {
	for _, row := range readLines(t, file) {
		parts := strings.Split(row, "\t")
		if len(parts) != 3 {
			t.Fatalf("%s: a line has a request, a field and a reason, not %q", file, row)
		}
		all = append(all, correction{
			request: regexp.MustCompile("^(" + parts[0] + ")$"), field: regexp.MustCompile("^(" + parts[1] + ")$"),
			reason: parts[2], grown: filepath.Base(file) == "grown.tsv",
		})
	}
	return all
}

func (c correction) allows(request, field string, was, is any) bool {
	return c.request.MatchString(request) && c.field.MatchString(field) && (!c.grown || within(was, is))
}

// within reports whether a list or text has all elements or lines of a former one in their order.
func within(was, is any) bool {
	if was, ok := was.(string); ok {
		is, ok := is.(string)
		return ok && within(lines(was), lines(is))
	}
	old, listed := was.([]any)
	now, list := is.([]any)
	for _, element := range now {
		if len(old) > 0 && reflect.DeepEqual(old[0], element) {
			old = old[1:]
		}
	}
	return listed && list && len(old) == 0
}

func lines(text string) (all []any) {
	for line := range strings.Lines(text) {
		all = append(all, line)
	}
	return all
}

// compare reports where an answer is not what it was, unless that is corrected on purpose.
func compare(t testing.TB, corrected []correction, want, got answer) {
	t.Helper()
	found := func(field string, was, is any) {
		for _, c := range slices.Concat(corrected, prose) {
			if c.allows(want.request.String(), field, was, is) {
				return
			}
		}
		t.Errorf("%s: %s was %s and is %s", want.request, field, encode(t, was), encode(t, is))
	}
	if want.Status != got.Status {
		found("status", want.Status, got.Status)
		return
	}
	differences("", want.Answer, got.Answer, found)
}

var (
	moments = regexp.MustCompile(`\b[12]\d{9}\b`) // in Unix seconds
	made    = regexp.MustCompile(`\d{4}-\d\d-\d\dT[0-9:.]+(Z|[+-]\d\d:\d\d)|cv[a-z]_[\w-]{20,}|\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\b[0-9a-f]{24,}\b|_[0-9a-f]{8}\b|[A-Za-z0-9+/]{60,}=*`)
)

// masked hides tokens, ids, times and signatures, which are others each time that something is
// made.
func (a answer) masked(t testing.TB) answer {
	text := moments.ReplaceAllString(made.ReplaceAllString(encode(t, a.Answer), "<made>"), "0")
	a.Answer = nil
	if err := json.Unmarshal([]byte(text), &a.Answer); err != nil {
		t.Fatal(err, text)
	}
	return a
}
