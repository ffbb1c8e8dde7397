package search

import (
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

const maxQuery, maxValues = 1024, 32

// query is a parsed FindRequest.Query.
type query struct {
	words     []string
	signature uint64
	// Each filter has alternatives, one of which must match.
	filters [][]func(*row) bool
	kinds   []string
	// needsStatus says that the query tests what a list of names does not show.
	needsStatus bool
}

// split cuts a text at each separator that is outside of double quotes.
func split(text string, separator rune) (parts []string) {
	start, quoted := 0, false
	for i, c := range text {
		if quoted = quoted != (c == '"'); c == separator && !quoted {
			parts, start = append(parts, text[start:i]), i+1
		}
	}
	return slices.DeleteFunc(append(parts, text[start:]), func(part string) bool { return part == "" })
}

func unquote(text string) string {
	if len(text) > 1 {
		text = strings.TrimSuffix(text, `"`)
	}
	return strings.ReplaceAll(strings.TrimPrefix(text, `"`), `""`, `"`)
}

func parseQuery(text string) (*query, error) {
	if err := engine.CheckLine("the query", text, maxQuery); err != nil {
		return nil, err
	}
	q, values := new(query), 0
	for _, term := range split(text, ' ') {
		key, list, qualified := strings.Cut(term, ":")
		if key = strings.ToLower(key); !qualified || !slices.Contains([]string{"owner", "class", "env", "environment", "kind", "in", "is", "due"}, key) {
			word := strings.ToLower(unquote(term))
			q.words, q.signature = append(q.words, word), q.signature|signatureOf(word)
			continue
		}
		var alternatives []func(*row) bool
		for _, value := range split(list, ',') {
			test, err := q.filter(key, unquote(value))
			if err != nil {
				return nil, err
			}
			alternatives = append(alternatives, test)
		}
		if values += len(alternatives); len(alternatives) > 0 { // otherwise the person is still typing
			q.filters = append(q.filters, alternatives)
		}
	}
	if values+len(q.words) > maxValues {
		return nil, fault.New(fault.Invalid, "a query can have at most %d words and values", maxValues)
	}
	return q, nil
}

func (q *query) filter(key, value string) (func(*row) bool, error) {
	switch lower := strings.ToLower(value); key {
	case "owner":
		return func(r *row) bool { return engine.SameLabel(r.owner, value) }, nil
	case "class":
		return func(r *row) bool { return r.class == lower }, nil
	case "kind":
		q.kinds = append(q.kinds, lower)
		return func(r *row) bool { return r.kind == lower }, nil
	case "in":
		directory := strings.Trim(value, "/") + "/"
		return func(r *row) bool { return strings.HasPrefix(r.path, directory) }, nil
	case "is":
		bit := statusBit(lower)
		if q.needsStatus = true; bit == 0 {
			return nil, fault.New(fault.Invalid, "the term is: takes one of %s", strings.Join(rotation.Statuses[:], ", "))
		}
		return func(r *row) bool { return r.statuses&bit != 0 }, nil
	case "due":
		date, err := time.Parse(time.DateOnly, value)
		if q.needsStatus = true; err != nil {
			return nil, fault.New(fault.Invalid, "the term due: takes a date such as 2030-01-31")
		}
		return func(r *row) bool { return r.due != 0 && r.due/day == date.Unix()/day }, nil
	}
	return func(r *row) bool { return engine.SameLabel(r.environment, value) }, nil
}

// concerns reports whether a mount with these kinds of credentials can have a match.
func (q *query) concerns(kinds []string) bool {
	return len(q.kinds) == 0 || slices.ContainsFunc(kinds, func(kind string) bool { return slices.Contains(q.kinds, kind) })
}

func (q *query) matches(r *row) bool {
	if r.signature&q.signature != q.signature {
		return false
	}
	for _, alternatives := range q.filters {
		if !r.unreadable && !slices.ContainsFunc(alternatives, func(test func(*row) bool) bool { return test(r) }) {
			return false
		}
	}
	for _, word := range q.words {
		if !strings.Contains(r.text, word) {
			return false
		}
	}
	return true
}
