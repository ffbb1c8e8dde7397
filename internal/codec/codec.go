// Package codec decodes the values of configuration files exactly, or not at all, and encodes a new
// value for the place of an old one. Its errors never contain a value. See
// docs/internals/design/scanning.md#exact-decoding.
package codec

import (
	"errors"
	"slices"
	"sort"
	"strings"
	"unicode/utf8"
)

// ErrNotExact means that a file's format is unknown, or that the file cannot be decoded exactly.
var ErrNotExact = errors.New("the file cannot be decoded exactly")

// File is a decoded file.
type File struct {
	Format string
	// Fields are in the order of the file. A nested field follows the field that contains it.
	Fields []Field

	text  string
	lines []int // where each line starts
}

// Field is a string value of a file.
type Field struct {
	// Name is the key path, joined by dots. It is not always unique.
	Name string
	// Start and End are the bytes that the result of Encode replaces.
	Start, End int
	Line       int
	// Value is what the program that reads the file sees. Unless Exact is set, it is a guess.
	Value string
	// Exact is false if the value depends on interpolation or on the reader.
	Exact bool
	// Quoting is the argument of Encode.
	Quoting string
	// Account is set for the password of a database account.
	Account *Account
}

// depth is the number of fields that contain f.
func (f Field) depth() int { return strings.Count(f.Quoting, "+") }

// Decode returns the string values of a whole, original file, or ErrNotExact. The path only selects
// the format.
func Decode(path string, data []byte) (File, error) {
	format, valid := FormatOf(path, data), utf8.Valid(data)
	if format == "" || !valid && among(format, "json yaml compose toml") {
		return File{}, ErrNotExact
	}
	f := File{Format: format, text: string(data), lines: []int{0}}
	for i, c := range data {
		switch {
		case c == '\n':
			f.lines = append(f.lines, i+1)
		case c == 0, c == '\r' && byteAt(f.text, i+1) != '\n':
			return File{}, ErrNotExact
		}
	}
	d := &document{format: format, text: strings.TrimPrefix(f.text, bom)}
	if !valid {
		d.text = maskInvalid(d.text)
	}
	if !readers[format](d) {
		return File{}, ErrNotExact
	}
	d.findAccounts()
	f.Format, f.Fields = d.format, d.fields
	shift := len(f.text) - len(d.text)
	for i := range f.Fields {
		field := &f.Fields[i]
		field.Start += shift
		field.End += shift
		field.Line = sort.SearchInts(f.lines, field.Start+1)
		if text := f.text[field.Start:field.End]; !utf8.ValidString(text) || d.suffix == onlyASCII && !isASCII(text) {
			field.Exact, field.Account = false, nil
		}
		if a := field.Account; !valid && a != nil && strings.Contains(a.Host+a.Socket+a.Database+a.User, Unknown) {
			field.Account = nil
		}
	}
	return f, nil
}

// maskInvalid replaces each byte that is not UTF-8, as in a Latin-1 comment, and keeps all
// positions.
func maskInvalid(text string) string {
	masked := []byte(text)
	for i, r := range text {
		if r == utf8.RuneError && !strings.HasPrefix(text[i:], string(utf8.RuneError)) {
			masked[i] = Unknown[0]
		}
	}
	return string(masked)
}

// At returns the field on a line for what a detector found, which may be cut or still escaped: a
// field with that value, or else the narrowest one that contains it. Such a field can hold more
// than the credential, as in "Bearer TOKEN". If unrelated values contain the text, there is no
// result.
func (f File) At(line int, found string) (Field, bool) {
	if found == "" || line < 1 || line > len(f.lines) {
		return Field{}, false
	}
	var best Field
	ok, ambiguous := false, false
	after := sort.Search(len(f.Fields), func(i int) bool { return f.Fields[i].Line > line })
	for _, field := range slices.Backward(f.Fields[:after]) {
		if field.End <= f.lines[line-1] {
			if field.depth() == 0 {
				break
			}
			continue
		}
		switch {
		case field.Value == found:
			best, ok, ambiguous = field, true, false
		case best.Value == found:
		case !strings.Contains(field.Value, found) && !strings.Contains(f.text[field.Start:field.End], found):
		case !ok:
			best, ok = field, true
		case field.End <= best.Start && !strings.Contains(field.Value, best.Value):
			ambiguous = true
		}
	}
	if ambiguous {
		return Field{}, false
	}
	return best, ok
}
