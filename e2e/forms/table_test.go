//go:build accept && linux

package forms

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

type request struct{ method, path, body string }

// row is a request of testdata/forms.txt, whose head describes the format.
type row struct {
	line int
	request
	before []request
	// back reads what the request has left, and fields are what is compared of its answer.
	back     request
	fields   []string
	httpOnly bool
	// difference is the entry of the documentation, and want what Conclave does there.
	difference, want string
}

var requestLine = regexp.MustCompile(`^(GET|POST|PUT|PATCH|DELETE|LIST) (\S+) ?(.*)$`)

func table(t *testing.T) (rows []row) {
	text, err := os.ReadFile("testdata/forms.txt")
	if err != nil {
		t.Fatal(err)
	}
	var group row
	for i, line := range strings.Split(string(text), "\n") {
		parse := func(text string) request {
			m := requestLine.FindStringSubmatch(text)
			if m == nil {
				t.Fatalf("line %d: %q is no request", i+1, text)
			}
			return request{m[1], m[2], m[3]}
		}
		switch word, rest, _ := strings.Cut(line, " "); word {
		case "":
			group = row{}
		case "#":
		case "before":
			group.before = append(group.before, parse(rest))
		case "send":
			group.request = parse(rest)
		case "read":
			group.back = parse(rest)
		case "compare":
			group.fields = strings.Fields(rest)
		case "http-only":
			group.httpOnly = true
		default:
			r, columns := group, append(strings.Split(line, "\t"), "", "")
			r.line, r.body, r.difference, r.want = i+1, columns[0], columns[1], columns[2]
			if requestLine.MatchString(r.body) {
				r.request = parse(r.body)
			}
			rows = append(rows, r)
		}
	}
	return rows
}

// documented returns the entries of the table of differences in the documentation.
func documented(t *testing.T) map[string]bool {
	text, err := os.ReadFile("../../docs/reference/vault-compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), "| Input | Vault | Conclave |\n|---|---|---|\n")
	rest, _, _ = strings.Cut(rest, "\n\n")
	entries := map[string]bool{}
	for line := range strings.Lines(rest) {
		entry, _, _ := strings.Cut(strings.TrimPrefix(line, "| "), " | ")
		entries[entry] = true
	}
	return entries
}
