package policy

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// maxDepth bounds how deep values lie in each other. No rule needs more than 8.
const maxDepth = 16

// item is a key with its value. A block is the same as an object: path "a" { ... } reads as path =
// { "a" = { ... } }.
type item struct {
	key   string
	line  int
	value value
}

type value struct {
	line  int
	kind  kind
	text  string
	list  []value
	items []item
}

type kind byte

// The kinds of values, and of the other tokens. Signs are tokens of their own kind, such as '{'.
const (
	isEnd    kind = 0
	isText   kind = 't'
	isNumber kind = 'n' // or a boolean
	isWord   kind = 'w'
	isList   kind = '['
	isObject kind = '{'
)

// syntax reads the version of HCL that policies have always been written in. Its successor refuses
// much that it allows: a brace on a line of its own, quoted keys, several keys in a line, "${" in a
// path. JSON is the same grammar with other signs, so it needs no reader of its own.
type syntax struct {
	rest  string
	line  int
	token token
	err   *syntaxError
}

type syntaxError struct {
	line int
	text string
}

func (e *syntaxError) Error() string { return fmt.Sprintf("line %d: %s", e.line, e.text) }

type token struct {
	kind kind
	text string
	line int
}

// read returns the items of a text. Its error names the line.
func read(source string) ([]item, *syntaxError) {
	s := syntax{rest: source, line: 1}
	s.next()
	closing, from := isEnd, s.token.line
	if s.token.kind == '{' {
		s.next()
		closing = '}'
	}
	items := s.items(closing, from, 1)
	if closing != isEnd && s.token.kind != isEnd {
		s.fail(s.token.line, "unexpected text after the last }")
	}
	return items, s.err
}

// fail keeps the first error and ends the text, so that all who still read it stop.
func (s *syntax) fail(line int, format string, args ...any) {
	if s.err == nil {
		s.err = &syntaxError{line, fmt.Sprintf(format, args...)}
	}
	s.rest, s.token = "", token{line: line}
}

// items reads up to the closing sign and passes it. From is the line of the opening one.
func (s *syntax) items(closing kind, from, depth int) []item {
	var items []item
	for s.token.kind == isWord || s.token.kind == isText {
		items = append(items, s.item(depth, false))
		if s.token.kind == ',' {
			s.next()
		}
	}
	switch s.token.kind {
	case closing:
		s.next()
	case isEnd:
		s.fail(from, "the { is not closed")
	default:
		s.fail(s.token.line, "expected a name, found %s", s.token)
	}
	return items
}

// item reads a name and its value. Only a block can follow a second name.
func (s *syntax) item(depth int, second bool) item {
	key := s.token
	it := item{key: key.text, line: key.line}
	s.next()
	switch t := s.token; {
	case t.kind == '{':
		it.value = s.value(depth)
	case (t.kind == '=' || t.kind == ':') && !second:
		s.next()
		it.value = s.value(depth)
	case (t.kind == isWord || t.kind == isText) && !second:
		it.value = value{line: t.line, kind: isObject, items: []item{s.item(depth, true)}}
	default:
		s.fail(key.line, "expected a value after %s, found %s", key, t)
	}
	return it
}

func (s *syntax) value(depth int) value {
	t := s.token
	v := value{line: t.line, kind: t.kind, text: t.text}
	if depth == maxDepth {
		s.fail(t.line, "values are nested too deeply")
		return v
	}
	s.next()
	switch t.kind {
	case isText:
	case isObject:
		v.items = s.items('}', t.line, depth+1)
	case isList:
		v.list = s.list(depth + 1)
	case isWord:
		v.kind = isNumber
		if v.text = literal(t.text); v.text == "" {
			s.fail(t.line, "%.40s must be quoted", t.text)
		}
	default:
		s.fail(t.line, "expected a value, found %s", t)
	}
	return v
}

func (s *syntax) list(depth int) []value {
	var values []value
	for s.err == nil && s.token.kind != ']' {
		values = append(values, s.value(depth))
		if s.token.kind != ',' {
			break
		}
		s.next()
	}
	if s.token.kind != ']' {
		s.fail(s.token.line, "expected a comma or ], found %s", s.token)
		return nil
	}
	s.next()
	return values
}

// literal returns the one way to write a number or boolean, "" for anything else.
func literal(word string) string {
	if word == "true" || word == "false" {
		return word
	}
	if n, err := strconv.ParseInt(word, 0, 64); err == nil {
		return strconv.FormatInt(n, 10)
	}
	if f, err := strconv.ParseFloat(word, 64); err == nil && f-f == 0 { // neither infinite nor no number
		return strconv.FormatFloat(f, 'f', -1, 64)
	}
	return ""
}

func (t token) String() string {
	switch t.kind {
	case isEnd:
		return "the end of the text"
	case isText, isWord:
		return fmt.Sprintf("%.40q", t.text)
	}
	return string(rune(t.kind))
}

// next reads a token.
func (s *syntax) next() {
	s.space()
	s.token = token{line: s.line}
	if s.rest == "" {
		return
	}
	switch c := s.rest[0]; {
	case strings.IndexByte("{}[]=:,", c) >= 0:
		s.token.kind = kind(c)
		s.rest = s.rest[1:]
	case c == '"':
		s.quoted()
	case strings.HasPrefix(s.rest, "<<"):
		s.heredoc()
	default:
		s.word()
	}
}

// space skips what has no meaning.
func (s *syntax) space() {
	for {
		s.pass(len(s.rest) - len(strings.TrimLeft(s.rest, " \t\r\n")))
		switch {
		case strings.HasPrefix(s.rest, "#"), strings.HasPrefix(s.rest, "//"):
			line, _, _ := strings.Cut(s.rest, "\n")
			s.pass(len(line))
		case strings.HasPrefix(s.rest, "/*"):
			i := strings.Index(s.rest[2:], "*/")
			if i < 0 {
				s.fail(s.line, "the comment is not terminated")
				return
			}
			s.pass(i + 4)
		default:
			return
		}
	}
}

// pass skips n bytes and counts their lines.
func (s *syntax) pass(n int) {
	s.line += strings.Count(s.rest[:n], "\n")
	s.rest = s.rest[n:]
}

func (s *syntax) word() {
	n := strings.IndexFunc(s.rest, func(r rune) bool {
		return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("_-.", r)
	})
	if n < 0 {
		n = len(s.rest)
	}
	if n == 0 {
		r, _ := utf8.DecodeRuneInString(s.rest)
		s.fail(s.line, "unexpected character %q", r)
		return
	}
	s.token.kind, s.token.text = isWord, s.rest[:n]
	s.rest = s.rest[n:]
}

// quoted reads a string. HCL and JSON differ in what may follow a backslash, but never in what it
// means.
func (s *syntax) quoted() {
	n := 1
	for n < len(s.rest) && s.rest[n] != '"' && s.rest[n] != '\n' {
		if s.rest[n] == '\\' {
			n++
		}
		n++
	}
	if n >= len(s.rest) || s.rest[n] != '"' {
		s.fail(s.line, "the string is not terminated")
		return
	}
	raw := s.rest[:n+1]
	unquoted, err := strconv.Unquote(raw)
	if err != nil {
		err = json.Unmarshal([]byte(raw), &unquoted)
	}
	if err != nil || !utf8.ValidString(unquoted) {
		s.fail(s.line, `invalid escape sequence: write \ as \\`)
		return
	}
	s.token.kind, s.token.text = isText, unquoted
	s.rest = s.rest[n+1:]
}

// heredoc reads <<END, lines, END. With <<-END the lines lose the indentation of the last.
func (s *syntax) heredoc() {
	first, _, _ := strings.Cut(s.rest, "\n")
	name, indented := strings.CutPrefix(strings.TrimSpace(first[2:]), "-")
	var lines []string
	n := len(first) + 1
	for n < len(s.rest) && name != "" {
		line, _, _ := strings.Cut(s.rest[n:], "\n")
		n += len(line) + 1
		if strings.TrimSpace(line) != name {
			lines = append(lines, line+"\n")
			continue
		}
		if indented {
			for i := range lines {
				lines[i] = strings.TrimPrefix(lines[i], line[:strings.Index(line, name)])
			}
		}
		s.token.kind, s.token.text = isText, strings.Join(lines, "")
		s.pass(n - 1)
		return
	}
	s.fail(s.line, "the heredoc after << is not terminated")
}
