package object

import (
	"bytes"
	"iter"
)

// Field is a field of an object. Its parts are slices of the document.
type Field struct {
	// name is as the document writes it, in quotes.
	name []byte
	// Value is the JSON of the value.
	Value []byte
}

// Name returns the name without quotes and escapes.
func (f Field) Name() string { return string(f.NameBytes()) }

// NameBytes is Name without a copy.
func (f Field) NameBytes() []byte {
	name, _ := Text(f.name)
	return name
}

// Fields yields the fields of an object in their order. Check or json.Valid must have accepted it.
func Fields(doc []byte) iter.Seq[Field] {
	return func(yield func(Field) bool) {
		pos := skipSpace(doc, 0) + 1
		for pos = skipSpace(doc, pos); doc[pos] != '}'; {
			var f Field
			f.name, pos = next(doc, pos)
			f.Value, pos = next(doc, skipSpace(doc, skipSpace(doc, pos)+1))
			if !yield(f) {
				return
			}
			if pos = skipSpace(doc, pos); doc[pos] == ',' {
				pos = skipSpace(doc, pos+1)
			}
		}
	}
}

// Text returns what a JSON string says, or false when value is of another type.
func Text(value []byte) ([]byte, bool) {
	if len(value) < 2 || value[0] != '"' {
		return nil, false
	}
	inner := value[1 : len(value)-1]
	if bytes.IndexByte(inner, '\\') < 0 {
		return inner, true
	}
	return appendText(make([]byte, 0, len(inner)), inner), true
}

// next returns the value that begins at pos in a checked document, and where it ends.
func next(doc []byte, pos int) (value []byte, end int) {
	end = pos
	for depth := 0; ; {
		switch doc[end] {
		case '"':
			end = closingQuote(doc, end) + 1
		case '{', '[':
			depth++
			end++
		case '}', ']':
			depth--
			end++
		default:
			for end++; depth == 0 && !delimits(doc[end]); {
				end++
			}
		}
		if depth == 0 {
			return doc[pos:end], end
		}
	}
}

// delimits reports whether b ends a number or a word.
func delimits(b byte) bool {
	return b == ',' || b == '}' || b == ']' || b == ' ' || b == '\n' || b == '\r' || b == '\t'
}

// Items yields the items of an array in a document that was checked.
func Items(array []byte) iter.Seq[[]byte] {
	return func(yield func([]byte) bool) {
		for pos := skipSpace(array, 1); array[pos] != ']'; {
			var item []byte
			if item, pos = next(array, pos); !yield(item) {
				return
			}
			if pos = skipSpace(array, pos); array[pos] == ',' {
				pos = skipSpace(array, pos+1)
			}
		}
	}
}

// Get returns the value of the named field of a checked object, or nil when there is none.
func Get(doc []byte, name string) []byte {
	for f := range Fields(doc) {
		if text, _ := Text(f.name); string(text) == name {
			return f.Value
		}
	}
	return nil
}
