package statement

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// piece is a part of a statement: text as it is, a placeholder without quotes, or quotes with
// placeholders in them.
type piece struct {
	text   string
	value  string
	quotes *quotes
	// proof is quotes.proof for a placeholder without quotes.
	proof bool
}

// quotes are a quoted part of a statement that has placeholders.
type quotes struct {
	open, end string
	kind      kind
	inner     []piece
	// part says that the text could be a piece of a statement that the server puts together.
	part bool
	// proof says that a password stands alone in the clause that sets an account's password.
	proof bool
}

// restricts reports whether values in the quotes must pass Plain.
func (q *quotes) restricts() bool { return q.part && q.kind != identifier && q.kind != code }

type kind uint8

const (
	identifier kind = iota
	text            // a quote in it is written twice
	escaped         // backslashes count as well
	dollars
	code // in dollars, and read by the server as statements
)

// scanner reads a text of statements as the server does.
type scanner struct {
	dialect Dialect
	text    string
	known   []string
	used    map[string]bool
	body    bool // of a function, where semicolons part nothing
	at      int
	from    int      // what stands before it is in pieces
	tokens  []string // the last two: words in capitals, or other characters
	foreign bool     // a body of the statement is in another language than SQL
	options bool     // the statement has OPTIONS, whose password is for another server
	code    int      // where a body with placeholders begins, plus 1
	now     Template
	done    []*Template
}

var (
	placeholder = lazyregexp.New(`^\{\{\s*[A-Za-z_.][A-Za-z0-9_. ]*\}\}`)
	dollarQuote = lazyregexp.New(`^\$([A-Za-z_\x{80}-\x{10ffff}][A-Za-z0-9_\x{80}-\x{10ffff}]*)?\$`)
	word        = lazyregexp.New(`^[A-Za-z_\x{80}-\x{10ffff}][A-Za-z0-9_$\x{80}-\x{10ffff}]*`)
)

const unclosed = "unterminated quote or comment"

func (s *scanner) scan() error {
	for s.at < len(s.text) {
		if err := s.next(); err != nil {
			return err
		}
	}
	return s.finish()
}

// next reads one token.
func (s *scanner) next() error {
	rest := s.text[s.at:]
	if n := s.comment(rest); n != 0 {
		if n < 0 {
			return &misplaced{s.at, unclosed}
		}
		s.at += n
		return nil
	}
	switch c := rest[0]; {
	case strings.IndexByte(" \t\r\n\f\v", c) >= 0:
		s.at++
	case c == ';' && !s.body:
		if err := s.finish(); err != nil {
			return err
		}
		s.at++
		s.from = s.at
	case placeholder.MatchString(rest):
		return s.bare(rest)
	case c == '\'':
		return s.quoted("'", s.plainText())
	case c == '"' && s.dialect == MySQL:
		return s.quoted(`"`, escaped)
	case c == '"', c == '`' && s.dialect == MySQL:
		return s.quoted(string(c), identifier)
	case c == '\\' && s.dialect == PostgreSQL:
		return &misplaced{s.at, "psql commands, which begin with a backslash, are not supported"}
	case c == '$' && s.dialect == PostgreSQL && dollarQuote.MatchString(rest):
		return s.dollar(dollarQuote.FindString(rest))
	default:
		return s.token(rest)
	}
	return nil
}

func (s *scanner) plainText() kind {
	if s.dialect == MySQL {
		return escaped
	}
	return text
}

// token reads a word, or one other character. PostgreSQL has letters that say how to read the
// quotes after them.
func (s *scanner) token(rest string) error {
	w := word.FindString(rest)
	if w == "" {
		n := 1
		for n < len(rest) && isDigit(rest[0]) && (isDigit(rest[n]) || rest[n] == '_') {
			n++
		}
		s.note(rest[:n])
		s.at += n
		return nil
	}
	after := rest[len(w):]
	if s.dialect == PostgreSQL {
		switch {
		case strings.EqualFold(w, "e") && strings.HasPrefix(after, "'"):
			return s.quoted(w+"'", escaped)
		case strings.EqualFold(w, "u") && (strings.HasPrefix(after, "&'") || strings.HasPrefix(after, `&"`)):
			if end := closing(after[2:], after[1], false); end >= 0 && strings.Contains(after[:end], "{{") {
				return &misplaced{s.at, "placeholders are not supported in U& quotes"}
			}
			w += "&"
		}
	}
	s.at += len(w)
	s.note(strings.ToUpper(w))
	return nil
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

func (s *scanner) note(token string) {
	if n := len(s.tokens); n > 0 && s.tokens[n-1] == "LANGUAGE" && token != "SQL" && token != "PLPGSQL" && token != "?" {
		s.foreign = true
	}
	s.options = token == "OPTIONS" || s.options && token != ";"
	s.tokens = append(s.tokens[max(0, len(s.tokens)-1):], token)
	if len(s.now.Words) < 8 {
		s.now.Words = append(s.now.Words, token)
	}
}

// setsPassword reports whether the next token is the new password of an account. Only there does
// the server accept a hash in its place.
func (s *scanner) setsPassword() bool {
	if s.dialect == MySQL {
		return slices.Equal(s.tokens, []string{"IDENTIFIED", "BY"})
	}
	return len(s.tokens) > 0 && s.tokens[len(s.tokens)-1] == "PASSWORD" && !s.options
}

// comment returns the length of the comment that a text begins with, or -1 if it has no end.
// Placeholders in it stay as they are.
func (s *scanner) comment(rest string) int {
	line := strings.HasPrefix(rest, "--")
	if s.dialect == MySQL {
		line = line && (len(rest) == 2 || rest[2] <= ' ') || rest[0] == '#'
	}
	if line {
		if n := strings.IndexByte(rest, '\n'); n >= 0 {
			return n + 1
		}
		return len(rest)
	}
	if !strings.HasPrefix(rest, "/*") {
		return 0
	}
	if s.dialect == MySQL {
		if strings.HasPrefix(rest, "/*!") || strings.HasPrefix(rest, "/*M!") {
			return 0 // the server reads what stands in it
		}
		if n := strings.Index(rest[2:], "*/"); n >= 0 {
			return n + 4
		}
		return -1
	}
	depth := 0
	for i := 0; i+1 < len(rest); i++ {
		switch rest[i : i+2] {
		case "/*":
			depth++
			i++
		case "*/":
			depth--
			i++
		}
		if depth == 0 {
			return i + 1
		}
	}
	return -1
}

// value returns the name of the placeholder that a text begins with.
func (s *scanner) value(at int, found string) (string, error) {
	name := found[2 : len(found)-2]
	if name == "username" {
		name = "name"
	}
	if !slices.Contains(s.known, name) {
		return "", &misplaced{at, "unknown placeholder; use {{" + strings.Join(s.known, "}}, {{") + "}}"}
	}
	s.used[name] = true
	return name, nil
}

// bare reads a placeholder without quotes.
func (s *scanner) bare(rest string) error {
	found := placeholder.FindString(rest)
	name, err := s.value(s.at, found)
	if err != nil {
		return err
	}
	beside := func(c byte) bool {
		return c == '_' || c == '$' || c == '{' || c == '}' || isDigit(c) || c|0x20 >= 'a' && c|0x20 <= 'z' || c >= 0x80
	}
	if s.at > 0 && beside(s.text[s.at-1]) || len(rest) > len(found) && beside(rest[len(found)]) {
		return &misplaced{s.at, "put quotes around the placeholder and the adjacent text"}
	}
	s.flush()
	s.now.pieces = append(s.now.pieces, piece{value: name, proof: name == "password" && s.setsPassword()})
	s.at += len(found)
	s.from = s.at
	s.note("?")
	return nil
}

// flush puts the text before the place into the statement.
func (s *scanner) flush() {
	if s.from < s.at {
		s.now.pieces = append(s.now.pieces, piece{text: s.text[s.from:s.at]})
	}
	s.from = s.at
}

// finish ends a statement. Those without any word are left out.
func (s *scanner) finish() error {
	s.flush()
	if s.foreign && s.code > 0 {
		return &misplaced{s.code - 1, "placeholders are supported only in SQL and PL/pgSQL bodies"}
	}
	if len(s.now.Words) > 0 {
		t := s.now
		t.dialect = s.dialect
		s.done = append(s.done, &t)
	}
	s.now, s.tokens, s.foreign, s.options, s.code = Template{}, nil, false, false, 0
	return nil
}

// closing returns where quotes end, or -1.
func closing(rest string, quote byte, backslashes bool) int {
	for i := 0; i < len(rest); i++ {
		switch {
		case backslashes && rest[i] == '\\':
			i++
		case rest[i] != quote:
		case i+1 < len(rest) && rest[i+1] == quote:
			i++
		default:
			return i
		}
	}
	return -1
}

// quoted reads what stands in quotes.
func (s *scanner) quoted(open string, k kind) error {
	quote := open[len(open)-1]
	start := s.at + len(open)
	n := closing(s.text[start:], quote, k == escaped)
	if n < 0 {
		return &misplaced{s.at, unclosed}
	}
	inner, err := s.inside(start, s.text[start:start+n], k == escaped)
	if err != nil {
		return err
	}
	return s.region(&quotes{open: open, end: string(quote), kind: k, inner: inner}, start+n+1)
}

// dollar reads what stands between dollars. It is code in DO blocks and functions.
func (s *scanner) dollar(tag string) error {
	start := s.at + len(tag)
	n := strings.Index(s.text[start:], tag)
	if n < 0 {
		return &misplaced{s.at, unclosed}
	}
	q := &quotes{open: tag, end: tag, kind: dollars}
	body := s.text[start : start+n]
	if !strings.Contains(body, "{{") { // whatever language it is in
		return s.region(q, start+n+len(tag))
	}
	if s.now.Is("DO") || s.now.Is("CREATE") && slices.ContainsFunc(s.now.Words, func(w string) bool { return w == "FUNCTION" || w == "PROCEDURE" }) {
		q.kind = code
		in := &scanner{dialect: s.dialect, text: body, known: s.known, used: s.used, body: true}
		if err := in.scan(); err != nil {
			if m, ok := err.(*misplaced); ok {
				m.at += start
			}
			return err
		}
		for _, t := range in.done {
			q.inner = append(q.inner, t.pieces...)
		}
	} else {
		var err error
		if q.inner, err = s.inside(start, body, false); err != nil {
			return err
		}
	}
	return s.region(q, start+n+len(tag))
}

// region adds what stands in quotes. Without placeholders it is text like any other.
func (s *scanner) region(q *quotes, end int) error {
	if slices.ContainsFunc(q.inner, func(p piece) bool { return p.text == "" }) {
		s.flush()
		joined := s.body && len(s.tokens) > 0 && s.tokens[len(s.tokens)-1] == "|" || s.body && strings.HasPrefix(strings.TrimLeft(s.text[end:], " \t\r\n"), "||")
		q.part = len(q.inner) > 1 || joined
		if q.kind == code {
			s.code = s.at + 1
		}
		q.proof = s.setsPassword() && len(q.inner) == 1 && q.inner[0].value == "password"
		s.now.pieces = append(s.now.pieces, piece{quotes: q})
		s.from = end
	}
	s.at = end
	s.note("?")
	return nil
}

// inside parts the text in quotes at its placeholders.
func (s *scanner) inside(start int, in string, backslashes bool) ([]piece, error) {
	var all []piece
	from := 0
	for i := 0; i < len(in); {
		if backslashes && in[i] == '\\' {
			i += 2
			continue
		}
		found := ""
		if in[i] == '{' {
			found = placeholder.FindString(in[i:])
		}
		if found == "" {
			i++
			continue
		}
		name, err := s.value(start+i, found)
		if err != nil {
			return nil, err
		}
		if from < i {
			all = append(all, piece{text: in[from:i]})
		}
		all = append(all, piece{value: name})
		i += len(found)
		from = i
	}
	if from < len(in) {
		all = append(all, piece{text: in[from:]})
	}
	return all, nil
}
