package dsn

import (
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const space = " \t\n\v\f\r"

var (
	// libpqPair has a key, and a quoted or a plain value. The uppercase letters are for TimeZone.
	libpqPair = lazyregexp.New(`(?s)^[\s\v]*([a-z_TZ]+)[\s\v]*=[\s\v]*(?:'((?:[^'\\]|\\.)*)'|((?:[^\s\v\\]|\\.?)*))`)
	// passwordFirst is the only start of libpq's form whose ";" is not the separator of another
	// form.
	passwordFirst = lazyregexp.New(`^\s*password\s*=\s*(?:\\.|\S)*[^\s;]\s+(?:host|hostaddr|port|dbname|user|sslmode)\s*=`)
	backslash     = lazyregexp.New(`(?s)\\(.?)`)

	semicolonPrefix = lazyregexp.New(`^(?:jdbc:sqlserver://[^;]*;|pgsql:|mysql:)`)
	semicolonKey    = lazyregexp.New(`^(\w[\w .-]*)= *`)
	// quotedValue has the value in its only group that matches. A doubled quote stands for one.
	quotedValue = lazyregexp.New(`^(?:"((?:[^"]|"")*)"|'((?:[^']|'')*)'|\{((?:[^}]|\}\})*)\})[ \n]*(?:;|$)`)
)

// splitLibpq needs two pairs, because one does not tell the form.
func splitLibpq(text string) (Parts, bool) {
	p := Parts{Form: Libpq}
	for at, end := 0, len(strings.TrimRight(text, space)); at < end; {
		m := libpqPair().FindStringSubmatchIndex(text[at:])
		if m == nil {
			return Parts{}, false
		}
		v := Value{Start: at + m[6], End: at + m[7], Exact: true}
		if m[4] >= 0 {
			v.Start, v.End, v.Quote = at+m[4], at+m[5], '\''
		}
		spelled := text[v.Start:v.End]
		isUnterminated := v.Quote == 0 && strings.HasPrefix(spelled, "'")
		isOtherForm := at == 0 && v.Quote == 0 && strings.Contains(spelled, ";") && !passwordFirst.MatchString(text)
		if isUnterminated || isOtherForm {
			return Parts{}, false
		}
		v.Text = backslash.ReplaceAllString(spelled, "$1")
		p.Settings = append(p.Settings, Setting{Key: text[at+m[2] : at+m[3]], Value: v})
		at += m[1]
	}
	return p, len(p.Settings) > 1
}

func splitSemicolons(text string) (Parts, bool) {
	p, quotes := Parts{Form: ADO, Prefix: semicolonPrefix.FindString(text)}, `"'`
	switch lower := ";" + strings.ToLower(strings.ReplaceAll(text, " ", "")); {
	case strings.HasSuffix(p.Prefix, ":"):
		p.Form, quotes = PDO, ""
	case p.Prefix != "" || strings.Contains(lower, ";driver=") || strings.Contains(lower, ";dsn="):
		p.Form, quotes = ODBC, "{"
	}
	for rest := text[len(p.Prefix):]; rest != ""; rest = strings.TrimLeft(rest, "; \n") {
		key := semicolonKey.FindStringSubmatch(rest)
		if key == nil {
			return Parts{}, false
		}
		rest = rest[len(key[0]):]
		start := len(text) - len(rest)
		if rest == "" || !strings.Contains(quotes, rest[:1]) {
			var value string
			value, rest, _ = strings.Cut(rest, ";")
			p.Settings = append(p.Settings, Setting{Key: key[1], Value: literal(start, strings.TrimRight(value, " \n"))})
			continue
		}
		m := quotedValue.FindStringSubmatch(rest)
		if m == nil {
			return Parts{}, false
		}
		v := literal(start+1, m[1]+m[2]+m[3])
		closing := text[v.End : v.End+1]
		v.Quote, v.Text = rest[0], strings.ReplaceAll(v.Text, closing+closing, closing)
		p.Settings, rest = append(p.Settings, Setting{Key: key[1], Value: v}), rest[len(m[0]):]
	}
	return p, len(p.Settings) > 1 || p.Prefix != ""
}
