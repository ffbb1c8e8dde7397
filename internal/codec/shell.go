package codec

import (
	"strings"

	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var (
	isShellWord   = all(without(" \"'`$\\&|;<>(){}"), avoiding(`(^|:)~`))
	escapeShell   = replacing(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`")
	unescapeShell = replacing(`\\`, `\`, `\"`, `"`, `\$`, "$", "\\`", "`", "\\\n", "")
	hasNoReturn   = avoiding(`\r`)
	// Some libraries process these backslashes and references in single quotes too.
	fitsEnvSingle = avoiding(`['\r]|\\\\|\\$|\$\{.*\}`)
	fitsEnvDouble = avoiding("[\"\\\\$`\r]")
)

var shellStyles = map[string]style{
	"shell-plain":  {holds: isShellWord, otherwise: "shell-single"},
	"shell-single": {open: "'", close: "'", holds: hasNoReturn, escape: replacing("'", `'\''`)},
	"shell-double": {open: `"`, close: `"`, holds: hasNoReturn, escape: escapeShell},
	// systemd reads such files too, and does not understand '\''.
	"sysconfig-plain":  {holds: isShellWord, otherwise: "sysconfig-single"},
	"sysconfig-single": {open: "'", close: "'", holds: hasNoReturn, escape: replacing("'", `'"'"'`)},

	"env-plain":       {holds: all(isShellWord, without("#")), otherwise: "env-single"},
	"env-single":      {open: "'", close: "'", holds: fitsEnvSingle, otherwise: "env-double-only"},
	"env-double":      {open: `"`, close: `"`, holds: fitsEnvDouble, otherwise: "env-single"},
	"env-double-only": {open: `"`, close: `"`, holds: fitsEnvDouble},
	// The old value shows that the reader is no shell, or that it knows escapes.
	"env-bare":    {holds: all(without("$`\\#\"'"), isTrimmed), otherwise: "env-single"},
	"env-escaped": {open: `"`, close: `"`, holds: hasNoReturn, escape: escapeShell},
	"env-lines":   {open: `"`, close: `"`, holds: fitsEnvDouble, escape: replacing("\n", `\n`), otherwise: "env-single"},
}

var (
	envAssignment = lazyregexp.New(`^(?:export[ \t]+)?([A-Za-z_][\w.-]*)[ \t]*=`)
	beforeComment = lazyregexp.New(`^(.*?)[ \t]*(?:[ \t]#.*)?$`)
)

// readDotenv finds the spans, and leaves their meaning to package dotenv.
func readDotenv(d *document) bool {
	text, top := d.text, &scope{}
	for i := skip(text, 0, " \t\r\n"); i < len(text); i = skip(text, until(text, i, "\n"), " \t\r\n") {
		if text[i] == '#' {
			continue
		}
		line := text[i:until(text, i, "\r\n")]
		m := envAssignment.FindStringSubmatch(line)
		if m == nil && strings.ContainsAny(line, "\"'`\\<") { // it can continue in the next line
			return false
		} else if m == nil {
			continue
		}
		end := i + len(m[0]) + len(beforeComment.FindStringSubmatch(line[len(m[0]):])[1])
		start := skip(text[:end], i+len(m[0]), " \t")
		v, quotings := setting{start: start, end: end, value: text[start:end]}, []string{"env-plain", "env-bare" + inert, "env-bare"}
		if c := byteAt(text, start); c == '"' || c == '\'' {
			var closed bool
			if v, closed = shellWord(text, start); !closed {
				return false
			}
			if quotings = []string{"env-single", "sysconfig-single", "shell-single"}; c == '"' {
				quotings = []string{"env-double", "env-escaped", "env-lines"}
			}
		}
		parsed, warnings, err := dotenv.Parse(strings.TrimSuffix(text[i:until(text, v.end, "\n")], "\r"), false)
		if v.exact = err == nil && len(parsed) == 1 && warnings == nil; v.exact {
			v.value = parsed[0].Value
		}
		d.add(top, m[1], v, quotings...)
		i = v.end
	}
	return true
}

// readShell reads the assignments at the start of each command.
func readShell(d *document) bool {
	text, top, assigning := d.text, &scope{}, true
	for i := skip(text, 0, " \t\r"); i < len(text); i = skip(text, i, " \t\r") {
		switch c := text[i]; {
		case c == '#':
			i = until(text, i, "\n")
		case strings.HasPrefix(text[i:], "<<"): // a here-document has the rules of its reader
			return false
		case strings.HasPrefix(text[i:], "\\\n"):
			i += 2
		case strings.IndexByte(shellOperators, c) >= 0:
			i, assigning = i+1, c != '<' && c != '>'
		default:
			word, closed := shellWord(text, i)
			if !closed {
				return false
			}
			name, _, found := strings.Cut(text[i:word.end], "=")
			if assigning && found && dotenv.IsName(name) {
				v, _ := shellWord(text, i+len(name)+1)
				// A shell keeps the carriage return of a CRLF file, and systemd does not.
				v.exact = v.exact && byteAt(text, v.end) != '\r' && byteAt(text, v.end) != '('
				if kind := quoteName(byteAt(text, v.start)); kind == "double" {
					d.add(top, name, v, "shell-double")
				} else {
					d.add(top, name, v, "sysconfig-"+kind, "shell-"+kind)
				}
			} else {
				assigning = assigning && among(word.value, "export readonly local declare env -x -r then else do {")
			}
			i = word.end
		}
	}
	return true
}

func quoteName(first byte) string {
	switch first {
	case '"':
		return "double"
	case '\'':
		return "single"
	}
	return "plain"
}

const shellOperators = "\n;&|<>()"

// shellWord reads a word, and reports whether its quotes are closed.
func shellWord(text string, start int) (setting, bool) {
	var b strings.Builder
	i, exact := start, true
	for ; i < len(text) && strings.IndexByte(" \t\r"+shellOperators, text[i]) < 0; i++ {
		from := i + 1
		switch c := text[i]; c {
		case '\'':
			i = until(text, from, "'")
			b.WriteString(text[from:i])
		case '"':
			i = untilUnescaped(text, from, `"`)
			exact = exact && untilUnescaped(text[:i], from, "$`") == i
			b.WriteString(unescapeShell(text[from:i]))
		case '\\':
			if i++; byteAt(text, i) != '\n' {
				b.WriteByte(byteAt(text, i))
			}
		default:
			home := c == '~' && (i == start || text[i-1] == ':')
			exact = exact && !home && c != '$' && c != '`' && c != '{'
			b.WriteByte(c)
		}
	}
	return setting{start, i, b.String(), exact}, i <= len(text)
}
