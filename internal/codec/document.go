package codec

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	bom = "\ufeff"
	// These limits keep time and memory linear.
	maxName  = 200
	maxDepth = 200
)

// document collects the fields of a file while a reader goes through it.
type document struct {
	format, text string
	fields       []Field
	passwords    []password
	// suffix restricts every quoting.
	suffix string
	reader Reader
}

// scope is a mapping, a section or an element. Its keys are siblings.
type scope struct {
	name     string
	keys     map[string]setting
	defaults *scope
}

// setting is a value with its span.
type setting struct {
	start, end int
	value      string
	exact      bool
}

func (s *scope) child(key string) *scope { return &scope{name: joinName(s.name, key)} }

func joinName(parent, key string) string {
	name := tail(key)
	if parent != "" && key != "" {
		name = "." + name
	}
	return tail(parent + name)
}

func tail(name string) string { return strings.ToValidUTF8(name[max(0, len(name)-maxName):], "") }

// add records a value with the first of the quotings that spells it as the file does.
func (d *document) add(s *scope, key string, v setting, quotings ...string) {
	f := Field{Name: joinName(s.name, key), Start: v.start, End: v.end, Value: v.value, Exact: v.exact, Quoting: quotings[0]}
	if len(quotings) > 1 {
		f.Quoting = quotings[max(0, slices.IndexFunc(quotings, func(q string) bool {
			text, err := Encode(q, v.value)
			return err == nil && text == d.text[v.start:v.end]
		}))]
	}
	f.Quoting = d.reader.Quoting(f.Quoting) + d.suffix
	d.record(s, key, f)
}

func (d *document) record(s *scope, key string, f Field) {
	d.noteSibling(s, key, f)
	d.fields = append(d.fields, f)
	d.addNested(s, f)
}

// lines yields each line without its line break, and where it starts.
func (d *document) lines(yield func(int, string) bool) {
	at := 0
	for line := range strings.Lines(d.text) {
		if !yield(at, strings.TrimRight(line, "\r\n")) {
			return
		}
		at += len(line)
	}
}

func byteAt(text string, i int) byte {
	if i < 0 || i >= len(text) {
		return 0
	}
	return text[i]
}

// skip returns the first position from i on whose byte is not in the set.
func skip(text string, i int, set string) int {
	return len(text) - len(strings.TrimLeft(text[i:], set))
}

// until returns the first position from i on whose byte is in the set, or the end.
func until(text string, i int, set string) int {
	if n := strings.IndexAny(text[i:], set); n >= 0 {
		return i + n
	}
	return len(text)
}

// untilUnescaped is like until, but passes over the byte after a backslash.
func untilUnescaped(text string, i int, set string) int {
	for ; i < len(text) && strings.IndexByte(set, text[i]) < 0; i++ {
		if text[i] == '\\' {
			i++
		}
	}
	return min(i, len(text))
}

// untilUndoubled is like until, but passes over pairs of the quote.
func untilUndoubled(text string, i int, quote string) int {
	for i = until(text, i, quote); byteAt(text, i+1) == quote[0]; {
		i = until(text, i+2, quote)
	}
	return i
}

// dropBackslashes decodes text in which a backslash protects any byte.
func dropBackslashes(text string) string {
	var b []byte
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' && i+1 < len(text) {
			i++
		}
		b = append(b, text[i])
	}
	return string(b)
}

func isQuoted(text string) bool {
	return len(text) > 1 && (text[0] == '"' || text[0] == '\'') && text[len(text)-1] == text[0]
}

func among(word, list string) bool {
	return word != "" && !strings.Contains(word, " ") && strings.Contains(" "+list+" ", " "+word+" ")
}

var placeholder = lazyregexp.New(`\$\{[\w.-]+(:.*)?\}|\{\{.*\w.*\}\}|<%.*%>|%\(\w+\)s|%env\(|\$__\w+\{`)

// isLiteral reports whether a value has none of the placeholders that Spring, Rails, Ansible and
// others expand on top of a format.
func isLiteral(value string) bool {
	return !strings.ContainsAny(value, "{%") || !placeholder.MatchString(value)
}
