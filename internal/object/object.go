// Package object checks and patches JSON objects without ever decoding them into Go values.
//
// A secret is kept as the bytes that its owner sent, so numbers keep their digits and fields their
// order. What every reader must agree on is refused where it is ambiguous, as I-JSON (RFC 7493)
// asks: invalid UTF-8, half surrogate pairs and names that occur twice. The check runs in one pass,
// and its memory grows with the number of fields, which is limited.
//
// No error repeats any part of a document.
package object

import (
	"bytes"
	"slices"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// MaxDepth is how deeply objects and arrays may be nested.
	MaxDepth = 64
	// MaxFields is how many fields all objects of a document may have together.
	MaxFields = 10_000
)

// Check returns an error unless doc is one JSON object within the limits.
func Check(doc []byte) error { return check(doc, MaxFields) }

// CheckBatch is Check without the limit on fields, for documents that are not stored.
func CheckBatch(doc []byte) error { return check(doc, len(doc)) }

func check(doc []byte, maxFields int) error {
	if !utf8.Valid(doc) {
		return fault.New(fault.Invalid, "the JSON is not valid UTF-8; store other data as bytes")
	}
	var few [16]span
	c := checker{doc: doc, names: few[:0], maxFields: maxFields}
	c.space()
	if c.peek() != '{' {
		return fault.New(fault.Invalid, "expected a JSON object, such as {\"username\": ..., \"password\": ...}")
	}
	if problem := c.value(); problem != "" {
		return fault.New(fault.Invalid, "the JSON is not accepted at byte %d: %s", c.pos, problem)
	}
	if c.space(); c.pos < len(doc) {
		return fault.New(fault.Invalid, "the JSON is not accepted at byte %d: unexpected data after the object", c.pos)
	}
	return nil
}

// checker walks over a document. Its methods return what is wrong at pos, or nothing.
type checker struct {
	doc   []byte
	pos   int
	depth int
	// fields counts those of all objects.
	fields, maxFields int
	// names are those of the objects that pos is in, the innermost last.
	names []span
	// decoded holds the names that were written with escapes. Their spans count on from the end of
	// doc.
	decoded []byte
}

type span struct{ from, to int }

func (c *checker) name(s span) []byte {
	if n := len(c.doc); s.from >= n {
		return c.decoded[s.from-n : s.to-n]
	}
	return c.doc[s.from:s.to]
}

func (c *checker) space() { c.pos = skipSpace(c.doc, c.pos) }

// peek returns the next byte, or 0 at the end; a zero byte is legal nowhere in JSON.
func (c *checker) peek() byte {
	if c.pos < len(c.doc) {
		return c.doc[c.pos]
	}
	return 0
}

func (c *checker) value() string {
	switch b := c.peek(); {
	case b == '"':
		_, _, problem := c.text()
		return problem
	case b == '{' || b == '[':
		if c.depth++; c.depth > MaxDepth {
			return "nested too deeply; the limit is 64 levels"
		}
		problem := ""
		if c.pos++; b == '{' {
			problem = c.object()
		} else {
			problem = c.array()
		}
		c.depth--
		return problem
	case b == '-' || isDigit(b):
		return c.number()
	}
	for _, word := range []string{"true", "false", "null"} {
		if len(c.doc)-c.pos >= len(word) && string(c.doc[c.pos:c.pos+len(word)]) == word {
			c.pos += len(word)
			return ""
		}
	}
	return "expected a value"
}

const trailingComma = "a trailing comma comes before this bracket; remove it"

func (c *checker) object() string {
	first := len(c.names)
	c.space()
	if c.peek() == '}' {
		c.pos++
		return ""
	}
	for {
		if c.fields++; c.fields > c.maxFields {
			return "too many fields; the limit is 10000"
		}
		if c.peek() != '"' {
			return "expected the name of a field in double quotes"
		}
		name, escaped, problem := c.text()
		if problem != "" {
			return problem
		}
		if escaped {
			name = c.decode(name)
		}
		c.names = append(c.names, name)
		if c.space(); c.peek() != ':' {
			return "expected a colon after the name of a field"
		}
		c.pos++
		c.space()
		if problem := c.value(); problem != "" {
			return problem
		}
		c.space()
		switch c.peek() {
		case ',':
			c.pos++
			if c.space(); c.peek() == '}' {
				return trailingComma
			}
		case '}':
			if c.repeats(c.names[first:]) {
				return "two fields of the object that ends here have the same name"
			}
			c.pos++
			c.names = c.names[:first]
			return ""
		default:
			return "expected a comma or the end of the object"
		}
	}
}

// repeats reports whether a name occurs twice. It may change the order of the names.
func (c *checker) repeats(names []span) bool {
	if len(names) > 8 {
		slices.SortFunc(names, func(a, b span) int { return bytes.Compare(c.name(a), c.name(b)) })
		for i := range names[1:] {
			if bytes.Equal(c.name(names[i]), c.name(names[i+1])) {
				return true
			}
		}
		return false
	}
	for i, a := range names {
		for _, b := range names[:i] {
			if bytes.Equal(c.name(a), c.name(b)) {
				return true
			}
		}
	}
	return false
}

func (c *checker) array() string {
	c.space()
	if c.peek() == ']' {
		c.pos++
		return ""
	}
	for {
		if problem := c.value(); problem != "" {
			return problem
		}
		c.space()
		switch c.peek() {
		case ',':
			c.pos++
			if c.space(); c.peek() == ']' {
				return trailingComma
			}
		case ']':
			c.pos++
			return ""
		default:
			return "expected a comma or the end of the array"
		}
	}
}

// number follows the grammar of RFC 8259, section 6.
func (c *checker) number() string {
	if c.peek() == '-' {
		c.pos++
	}
	if c.peek() == '0' {
		c.pos++
	} else if !c.digits() {
		return "expected a digit"
	}
	if c.peek() == '.' {
		if c.pos++; !c.digits() {
			return "expected a digit after the decimal point"
		}
	}
	if b := c.peek(); b == 'e' || b == 'E' {
		c.pos++
		if b := c.peek(); b == '+' || b == '-' {
			c.pos++
		}
		if !c.digits() {
			return "expected a digit in the exponent"
		}
	}
	return ""
}

func (c *checker) digits() bool {
	from := c.pos
	for isDigit(c.peek()) {
		c.pos++
	}
	return c.pos > from
}

func isDigit(b byte) bool { return '0' <= b && b <= '9' }

// text checks a string and returns where it stands, without its quotes.
func (c *checker) text() (s span, escaped bool, problem string) {
	c.pos++
	s.from = c.pos
	for ; c.pos < len(c.doc); c.pos++ {
		b := c.doc[c.pos]
		if plain[b] {
			continue
		}
		switch {
		case b == '"':
			s.to = c.pos
			c.pos++
			return s, escaped, ""
		case b == '\\':
			escaped = true
			_, size := unescape(c.doc[c.pos:])
			if size == 0 {
				return s, true, "not a valid escape in a string"
			}
			c.pos += size - 1
		case b < ' ':
			return s, escaped, "a control character in a string must be escaped"
		}
	}
	return s, escaped, "a string is not terminated"
}

// plain marks the bytes that stand for themselves in a string. Comparisons would be unpredictable
// branches in base64.
var plain = func() (table [256]bool) {
	for b := range table {
		table[b] = b >= ' ' && b != '"' && b != '\\'
	}
	return table
}()

func (c *checker) decode(s span) span {
	from := len(c.doc) + len(c.decoded)
	c.decoded = appendText(c.decoded, c.doc[s.from:s.to])
	return span{from, len(c.doc) + len(c.decoded)}
}
