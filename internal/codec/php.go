package codec

import (
	"strings"
)

var phpStyles = map[string]style{
	"php-single":       {open: "'", close: "'", holds: hasNoReturn, escape: replacing(`\`, `\\`, "'", `\'`), otherwise: "php-double"},
	"php-single-least": {open: "'", close: "'", holds: avoiding(`\\([\\']|$)|\r`), escape: replacing("'", `\'`), otherwise: "php-single"},
	"php-double":       {open: `"`, close: `"`, escape: replacing(`\`, `\\`, `"`, `\"`, "$", `\$`, "\n", `\n`, "\r", `\r`, "\t", `\t`)},
}

var (
	unescapePHPSingle = replacing(`\\`, `\`, `\'`, "'")
	unescapePHPDouble = replacing(`\\`, `\`, `\"`, `"`, `\$`, "$", `\n`, "\n", `\r`, "\r", `\t`, "\t", `\v`, "\v", `\e`, "\x1b", `\f`, "\f")
	maskPHPEscapes    = replacing(`\\`, " ", `\$`, " ")
	isPHPConstant     = avoiding(`\$[A-Za-z_{[:^ascii:]]|\{\$|\\([0-7]|x[[:xdigit:]]|u\{)`)
)

type phpToken struct {
	text  string
	start int
}

// phpTokens splits a file that consists of one block of code, without here-documents.
func phpTokens(text string) (tokens []phpToken, ok bool) {
	const space, operators = " \t\r\n", "=<>!.+-*?:&|^%"
	i := skip(text, 0, space)
	if !strings.HasPrefix(text[i:], "<?php") {
		return nil, false
	}
	for i = skip(text, i+len("<?php"), space); i < len(text); i = skip(text, i, space) {
		start, rest := i, text[i:]
		switch c := text[i]; {
		case c == '#' || strings.HasPrefix(rest, "//"):
			i = until(text, i, "\n")
			if n := strings.Index(text[start:i], "?>"); n >= 0 {
				i = start + n
			}
			continue
		case strings.HasPrefix(rest, "/*"):
			_, after, _ := strings.Cut(rest[2:], "*/")
			i = len(text) - len(after)
			continue
		case strings.HasPrefix(rest, "?>"):
			return append(tokens, phpToken{";", i}), skip(text, i+2, space) == len(text)
		case c == '"' || c == '\'':
			i = untilUnescaped(text, i+1, rest[:1]) + 1
		default:
			i = max(i+1, skip(text, i, operators), until(text, i, space+operators+"\"'`#/()[]{},;"))
		}
		if i > len(text) || text[start] == '`' || !isQuoted(text[start:i]) && strings.Contains(text[start:i], "<<<") {
			return nil, false
		}
		tokens = append(tokens, phpToken{text[start:i], start})
	}
	return tokens, true
}

// readPHP takes a string as exact if it is the whole value of a constant, variable or array key.
func readPHP(d *document) bool {
	tokens, ok := phpTokens(d.text)
	token := func(i int) string {
		if i < 0 || i >= len(tokens) {
			return ""
		}
		return tokens[i].text
	}
	open := []*scope{{}}
	for i, t := range tokens {
		s, key := open[len(open)-1], phpKey(token, i)
		whole := key != "" && among(token(i+1), "; , ) ]")
		switch {
		case t.text == "[":
			open = append(open, s.child(key))
		case t.text == "(" && token(i-1) == "array":
			open = append(open, s.child(phpKey(token, i-1)))
		case t.text == "(":
			open = append(open, s)
		case t.text == ")" || t.text == "]":
			open = open[:max(1, len(open)-1)]
		case !isQuoted(t.text):
			tls := among(t.text, "true false") && strings.HasSuffix(normalize(key), "ssl")
			s.set(key, setting{value: t.text, exact: whole && (tls || isDecimal(t.text))})
		case token(i+1) == "=>" || strings.EqualFold(token(i-2), "define") || token(i-1) == "[" && token(i+1) == "]": // a key
		case t.text[0] == '"':
			body := t.text[1 : len(t.text)-1]
			d.add(s, key, setting{t.start, t.start + len(t.text), unescapePHPDouble(body), whole && isPHPConstant(maskPHPEscapes(body))}, "php-double")
		default:
			d.add(s, key, setting{t.start, t.start + len(t.text), unescapePHPSingle(t.text[1 : len(t.text)-1]), whole}, "php-single", "php-single-least")
		}
	}
	return ok
}

// phpKey returns the name that the expression at token i is assigned to, if any.
func phpKey(token func(int) string, i int) (key string) {
	if before := token(i - 1); before != "=" && before != "=>" && (before != "," || !strings.EqualFold(token(i-4), "define")) {
		return ""
	}
	for i -= 2; token(i) == "]" && token(i-2) == "["; i -= 3 {
		key = joinName(strings.Trim(token(i-1), `$"'`), key)
	}
	return joinName(strings.Trim(token(i), `$"'`), key)
}
