package object

import (
	"bytes"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// MaxItems is how many list items a request may have in total. The longest list that a route
// documents is a group's 100,000 members.
const MaxItems = 200_000

// Size is the nesting depth of a document, and the total number of its fields and list items.
type Size struct{ Depth, Fields, Items int }

// Measure returns the size of a JSON document without allocating. It does not validate the
// document, and it stops at a depth of twice MaxDepth.
func Measure(doc []byte) (s Size) {
	var inList [2*MaxDepth + 1]bool
	for pos, depth := 0, 0; pos < len(doc) && depth < 2*MaxDepth; pos++ {
		switch doc[pos] {
		case '"':
			pos = closingQuote(doc, pos)
		case '{', '[':
			depth++
			s.Depth, inList[depth] = max(s.Depth, depth), doc[pos] == '['
			if first := skipSpace(doc, pos+1); inList[depth] && first < len(doc) && doc[first] != ']' {
				s.Items++
			}
		case '}', ']':
			depth = max(depth-1, 0)
		case ':':
			s.Fields++
		case ',':
			if inList[depth] {
				s.Items++
			}
		}
	}
	return s
}

// closingQuote returns the position of the quote that closes the string at pos, or len(doc).
func closingQuote(doc []byte, pos int) int {
	for {
		i := bytes.IndexByte(doc[pos+1:], '"')
		if i < 0 {
			return len(doc)
		}
		pos += 1 + i
		escapes := 0
		for doc[pos-1-escapes] == '\\' {
			escapes++
		}
		if escapes%2 == 0 {
			return pos
		}
	}
}

// Within returns an error that names the first limit that a request of this size exceeds.
func (s Size) Within(limit Size) error {
	switch {
	case s.Depth > limit.Depth:
		return fault.New(fault.Invalid, "the request is nested too deeply; the limit is %d levels", limit.Depth)
	case s.Fields > limit.Fields:
		return fault.New(fault.Invalid, "the request has too many fields; the limit is %d", limit.Fields)
	case s.Items > limit.Items:
		return fault.New(fault.Invalid, "the request has too many list items; the limit is %d", limit.Items)
	}
	return nil
}
