package credfile

import (
	"cmp"
	"strings"
)

// bracket is the state of source code between a pair of brackets.
type bracket struct {
	open byte
	// callee is the name before the bracket, and outer is the credential that its result is for.
	callee, outer string
	// index counts commas, and previous is the last name or string before the latest one.
	index    int
	previous string
	// target is the name that the current expression is assigned to.
	target string
	// subject is a credential that a string in the brackets has named.
	subject string
	// tuple is set after "user, password =".
	tuple string
	// choice is the target of a conditional expression.
	choice string
}

// lexer reads what programming languages have in common: names, strings, operators and brackets.
// It reads comments as code, and a string ends with its line, so a mistake does not spread.
type lexer struct {
	*document
	stack []bracket
	// last and beforeLast are the latest names or strings. The operator follows last, and lead
	// precedes it.
	last, beforeLast, operator, lead string
	tokensInLine                     int
}

// parseLiterals finds the string literals that source code uses as credentials.
func parseLiterals(d *document) {
	l := lexer{document: d, stack: make([]bracket, 1, 16)}
	for done, from := 0, 0; from < len(d.text); {
		start, lineEnd, end := nextRegion(d.text, from)
		if start > done {
			l = lexer{document: d, stack: append(l.stack[:0], bracket{})}
		}
		done, from = l.read(max(start, done), end), lineEnd
	}
}

// read returns the end of the last token.
func (l *lexer) read(i, end int) int {
	d, text := l.document, l.text
	for i < end {
		c, n := text[i], 1
		switch {
		case c == ' ' || c == '\t':
		case isWordByte(c):
			for i+n < len(text) && isWordByte(text[i+n]) {
				n++
			}
			switch name := text[i : i+n]; {
			case i+n == len(text) || !isQuote(text[i+n]):
				l.name(name)
			case !among(name, "b r u f br rb L N u8 return case"): // an apostrophe
				n++
			}
		case isQuote(c) && (i == 0 || text[i-1] != '&' || c != '\''): // not a lifetime of Rust
			var f field
			if f, n = literalAt(text, i); n > 1 {
				if len(f.value) >= minPassword {
					earlier := len(d.found)
					if l.literal(f, strings.TrimLeft(text[i+n:min(i+n+16, len(text))], " ")); len(d.found) == earlier && n < 2*reach && d.rule == ruleLiteral {
						d.nearby(f.start, f.end)
					}
				}
				if b := l.top(); (b.target == "" || b.target == "name" || b.target == "Name" || b.target == "key") && namesCredential(f.value) {
					b.subject = f.value
				}
				l.token(f.value)
			}
		case isOperatorByte(c):
			for i+n < len(text) && isOperatorByte(text[i+n]) {
				n++
			}
			l.setOperator(text[i : i+n])
		case c == '\n':
			l.tokensInLine, l.top().tuple, l.top().choice = 0, "", ""
			if l.operator == "" || l.operator == ")" {
				l.top().target = ""
			}
		default:
			l.punctuation(text[i : i+1])
		}
		i += n
	}
	return i
}

// nextRegion returns the next lines that have a cue and a string. The search for a cue continues at
// the end of the cue's line.
func nextRegion(text string, from int) (start, lineEnd, end int) {
	for lineEnd = from; ; {
		start, lineEnd = codeCues().nextLine(text, lineEnd)
		if end = min(lineEnd+2*reach, len(text)); start == end || containsAny(text[start:end], `"`, "'", "`") {
			return start, lineEnd, end
		}
	}
}

func (l *lexer) top() *bracket { return &l.stack[len(l.stack)-1] }

func (l *lexer) token(text string) {
	l.beforeLast, l.last, l.lead, l.operator = l.last, text, l.operator, ""
	l.tokensInLine++
}

func (l *lexer) name(name string) {
	switch name {
	case "or", "else":
		l.operator = "||"
	case "to":
		l.setOperator("=")
	case "string", "String", "str", "As", "static", "Optional", "None", "byte", "bytes", "u8", "get", "set", "init", "SecretStr", "_":
		if l.operator == "." {
			l.token(name)
		} // otherwise a type, which stands between a name and its value
	default:
		if !isDigit(name[0]) {
			l.token(name)
		}
	}
}

func (l *lexer) setOperator(operator string) {
	switch b := l.top(); operator {
	case "?":
		b.choice, l.operator = b.target, operator
	case "=", ":=", ":", "=>", "<-", "->", "?=", "||=", "??=", "//=":
		if operator == ":" && b.choice != "" && l.operator != "?" {
			b.target, b.choice, l.operator = b.choice, "", "="
		} else if b.target, l.operator = l.last, "="; l.lead == "?" || l.beforeLast == "case" {
			b.target = ""
		} else if l.lead == "," && b.open != '(' && l.tokensInLine == 2 && strings.HasSuffix(operator, "=") {
			b.tuple, b.target = l.last, l.beforeLast
		}
	case "||", "??", "?:", "//":
		l.operator = "||"
	case "==", "===", "!=", "!==":
		l.operator = "=="
	case "|", "<<": // a closure of Rust, a binary of Erlang
	default:
		l.operator = operator
	}
}

func (l *lexer) punctuation(mark string) {
	switch b := l.top(); mark[0] {
	case '(', '[', '{':
		inner := bracket{open: mark[0], callee: l.last, outer: b.target}
		if isFallback(l.last) && namesCredential(l.beforeLast) {
			inner.outer = l.beforeLast
		}
		if len(l.stack) == maxDepth {
			l.stack = l.stack[:1]
		}
		l.stack, l.operator = append(l.stack, inner), "("
	case ')', ']', '}':
		l.stack, l.operator = l.stack[:max(len(l.stack)-1, 1)], ")"
	case ',':
		if b.index, b.previous, l.operator = b.index+1, l.last, mark; b.target != "" {
			b.previous, b.target = "", ""
		}
	case ';':
		b.target, l.operator = "", mark
	case '.':
		l.operator = mark
	}
}

var literalEscapes = strings.NewReplacer(`\\`, `\`, `\"`, `"`, `\'`, `'`, `\$`, `$`, `\@`, `@`)

// literalAt reads a string. Its length is 1 if the line does not close it.
func literalAt(text string, at int) (f field, length int) {
	quote, escaped := text[at:at+1], false
	if strings.HasPrefix(text[at:], `"""`) || strings.HasPrefix(text[at:], `'''`) {
		quote = text[at : at+3]
	}
	start, raw := at+len(quote), quote == "`" || at > 0 && (text[at-1] == 'r' || text[at-1] == '@')
	if at > 0 && text[at-1] == '\\' {
		return f, 1
	}
	for i := start; i < len(text) && text[i] != '\n'; i++ {
		if text[i] == '\\' && !raw {
			i, escaped = i+1, true
		} else if text[i] == quote[0] && strings.HasPrefix(text[i:], quote) {
			if f = (field{text[start:i], start, i}); escaped && i-start < maxLiteral {
				f.value = literalEscapes.Replace(f.value)
			}
			return f, i + len(quote) - at
		}
	}
	return f, 1
}

// literal examines a string, given the text after it.
func (l *lexer) literal(f field, after string) {
	if len(f.value) > maxLiteral {
		return
	}
	l.insideLiteral(f)
	if after != "" && strings.IndexByte("+%:=", after[0]) >= 0 || strings.HasPrefix(after, ". ") || strings.HasPrefix(after, ".$") || strings.HasPrefix(after, ".format") {
		return
	}
	switch b := l.top(); l.operator {
	case "=":
		switch b.target {
		case "default", "Default", "defaultValue", "default_value", "value", "Value", "fallback":
			l.guess(firstCredential(b.subject, b.callee, b.outer), f)
		default:
			l.assigned(b.target, f)
		}
	case "||":
		l.assigned(firstCredential(b.target, l.last), f)
	case "==":
		l.guess(l.last, f)
	case "": // #define PASSWORD "...", and the blocks of Gradle and Chef
		if l.tokensInLine == 1 || l.tokensInLine > 1 && (l.beforeLast == "define" || l.lead == "=" || l.lead == "-") {
			l.guess(l.last, f)
		}
	case "(", ",":
		if name := cmp.Or(b.tuple, b.parameter(after)); name != "" {
			l.guess(name, f)
		}
	}
}

// insideLiteral reads a string that is a header, a command or a variable with a default.
func (d *document) insideLiteral(f field) {
	if name, value, ok := fallback(f); ok {
		d.guess(name, value)
	}
	if len(f.value) >= minKey && containsAny(f.value, " ", "=") && lineCues().index(f.value) < len(f.value) {
		d.announced(d.trimmed(f.start, f.end))
	}
}

// parseNotebook reads the cells of Jupyter, which have each line of code in a JSON string.
func parseNotebook(d *document) {
	for i := 0; i < len(d.text); i++ {
		if d.text[i] != '"' {
			continue
		}
		f, n := jsonString(d.text, i)
		if i += n - 1; n < maxValue {
			cell := &document{text: f.value, path: d.path, rule: d.rule, heuristic: true}
			parseLiterals(cell)
			for _, c := range cell.found {
				c.Start, c.End = f.start, f.end
				d.found = append(d.found, c)
			}
		}
	}
}
