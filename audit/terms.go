package audit

import (
	"bytes"
	"iter"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// A term is the hash of something that a search can ask for: a facet with a value. Values are
// hashed as the log spells them, so lines need not be parsed. Terms only narrow a search down: what
// they select is parsed and compared.
type term uint64

// The facets. Their values are part of the index format.
const (
	byCaller   = 'c'
	byPath     = 'p'
	byID       = 'i'
	byIncident = 'o'
	byResult   = 'r'
	byKind     = 'k'
)

// termOf is FNV-1a.
func termOf[T string | []byte](facet byte, value T) term {
	t := term(14695981039346656037).with(facet)
	for i := range len(value) {
		t = t.with(value[i])
	}
	return t
}

func (t term) with(c byte) term { return (t ^ term(c)) * 1099511628211 }

// spelled returns a value as it stands in the log, without the quotes.
func spelled(value string) []byte {
	quoted := appendString(nil, value)
	return quoted[1 : len(quoted)-1]
}

// callerTerm ignores letter case.
func callerTerm(value []byte) term {
	t := termOf(byCaller, "")
	for _, c := range value {
		switch {
		case c >= utf8.RuneSelf:
			return termOf(byCaller, strings.ToLower(strings.ToUpper(string(value))))
		case c >= 'A' && c <= 'Z':
			c += 'a' - 'A'
		}
		t = t.with(c)
	}
	return t
}

// idTerm is the same for all operations of a batch.
func idTerm(id []byte) term {
	batch, _, _ := bytes.Cut(id, []byte("/"))
	return termOf(byID, batch)
}

// ordersPath is followed by the ID of a break-glass order.
const ordersPath = "sys/breakglass/orders/"

// outline is what the index and a search need of a line.
type outline struct {
	kind     Kind // 0 for a header or a damaged line
	time, id []byte
	terms    []term
}

// read makes o the outline of a line. A detail with the name of a member only adds a term.
func (o *outline) read(line []byte) {
	*o = outline{terms: o.terms[:0]}
	position := 0
	for name, value := range stringMembers(line) {
		switch position++; {
		case position == 1 && string(name) == "time":
			o.time = value
		case position == 2 && string(name) == "kind":
			o.kind = Kind(max(slices.IndexFunc(kinds[:], func(k string) bool { return k == string(value) }), 0))
			o.terms = append(o.terms, termOf(byKind, value))
		case position == 3 && string(name) == "id":
			o.id, o.terms = value, append(o.terms, idTerm(value))
		}
		switch string(name) {
		case "path":
			o.addPath(value)
		case "identity_name", "identity_id", "entity":
			o.terms = append(o.terms, callerTerm(value))
		case "incident", "order":
			o.terms = append(o.terms, termOf(byIncident, value))
		case "error":
			o.terms = append(o.terms, termOf(byResult, value), failedTerm)
		}
	}
	if o.kind == Response { // an "error" may be a token's metadata or a parameter
		o.terms = append(o.terms, okTerm)
	}
}

var okTerm, failedTerm = termOf(byResult, "ok"), termOf(byResult, ResultFailed)

// skim is read, except that a successful response has only the terms of its ID and its result. Its
// request has the others.
func (o *outline) skim(line []byte) {
	const from, to = len(`{"time":"`), len(`{"time":"2026-12-17T05:55:01.250000Z`)
	rest, isResponse := bytes.CutPrefix(line[min(to, len(line)):], []byte(`","kind":"response","id":`))
	if !isResponse || !succeeded(rest) {
		o.read(line)
		return
	}
	id, _ := cutString(rest)
	*o = outline{kind: Response, time: line[from:to], id: id, terms: append(o.terms[:0], idTerm(id), okTerm)}
}

// succeeded is true only for a response without an error, which would precede the duration. No
// detail can pose as the duration, because details are strings.
func succeeded(response []byte) bool {
	before, after, _ := bytes.Cut(response, []byte(`_us":`)) // a rare first byte is found fastest
	return len(after) > 0 && after[0] != '"' && bytes.HasSuffix(before, []byte(`,"decision":"allowed","duration`))
}

// addPath adds a path and all directories above it.
func (o *outline) addPath(path []byte) {
	t := termOf(byPath, "")
	for _, c := range path {
		if c == '/' {
			o.terms = append(o.terms, t)
		}
		t = t.with(c)
	}
	o.terms = append(o.terms, t)
	if rest, ok := bytes.CutPrefix(path, []byte(ordersPath)); ok {
		order, _, _ := bytes.Cut(rest, []byte("/"))
		o.terms = append(o.terms, termOf(byIncident, order))
	}
}

func (o *outline) has(t term) bool { return slices.Contains(o.terms, t) }

// micros converts a time as the log spells it.
func micros(stamp []byte) (int64, bool) {
	t, err := time.Parse(time.RFC3339Nano, string(stamp))
	return t.UnixMicro(), err == nil
}

// stringMembers yields the members of a line whose values are strings, at any depth, with their
// escapes.
func stringMembers(line []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		for rest := line; len(rest) > 0; {
			var name, value []byte
			if name, rest = cutString(rest); len(rest) < 2 || rest[0] != ':' || rest[1] != '"' {
				continue
			}
			if value, rest = cutString(rest); !yield(name, value) {
				return
			}
		}
	}
}

// cutString returns the next JSON string without its quotes, and what follows it.
func cutString(b []byte) (text, rest []byte) {
	start := bytes.IndexByte(b, '"') + 1
	for at := start; start > 0; {
		i := bytes.IndexByte(b[at:], '"')
		if i < 0 {
			break
		}
		end, escapes := at+i, 0
		for b[end-1-escapes] == '\\' {
			escapes++
		}
		if at = end + 1; escapes%2 == 0 {
			return b[start:end], b[at:]
		}
	}
	return nil, nil
}

// filter is a Bloom filter of terms. About 1 in 300 terms that it lacks passes.
type filter []byte

const filterBits, filterProbes = 12, 8

func newFilter(terms map[term]struct{}) filter {
	f := make(filter, len(terms)*filterBits/8+8)
	for t := range terms {
		for i := range uint64(filterProbes) {
			at, bit := f.probe(t, i)
			f[at] |= bit
		}
	}
	return f
}

func (f filter) has(t term) bool {
	for i := range uint64(filterProbes) {
		if at, bit := f.probe(t, i); f[at]&bit == 0 {
			return false
		}
	}
	return true
}

func (f filter) probe(t term, i uint64) (at uint64, bit byte) {
	h := (uint64(t) ^ uint64(t)>>32) * 0x9e3779b97f4a7c15 // FNV mixes its last bytes poorly
	n := (h>>32 + i*(h&0xffffffff|1)) % uint64(8*len(f))
	return n / 8, 1 << (n % 8)
}
