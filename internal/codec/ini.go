package codec

import (
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// INI has no standard. These accept what its readers agree on.
var (
	fitsINI       = all(without(";#\"'`\\"), isTrimmed, isLiteral, avoiding(`%%|\$[${]`))
	fitsINIQuotes = all(without(`"'\`), isLiteral, avoiding(`%%|\$[${]`))
)

var iniStyles = map[string]style{
	"ini-word":    {holds: isPHPWord, whole: isNotPHPKeyword},
	"ini-plain":   {holds: all(fitsINI, without("%$&|<>()"))},
	"ini-bare":    {holds: all(fitsINI, without("%"))},
	"ini-percent": {holds: fitsINI},
	"ini-double":  {open: `"`, close: `"`, holds: fitsINIQuotes},
	"ini-single":  {open: "'", close: "'", holds: fitsINIQuotes},

	"mycnf-plain":  {holds: all(without(`#"'\`), isTrimmed, keepsLastByte), whole: isSet, otherwise: "mycnf-double"},
	"mycnf-double": myCnfQuotes(`"`),
	"mycnf-single": myCnfQuotes("'"),
}

// keepsLastByte is false for a value such as "voilà": MariaDB trims the spaces of Latin-1.
func keepsLastByte(v string) bool { return !strings.HasSuffix(v, "\xa0") }

func myCnfQuotes(q string) style {
	return style{open: q, close: q, escape: replacing(`\`, `\\`, q, `\`+q, "\n", `\n`, "\r", `\r`, "\t", `\t`)}
}

var (
	iniSection = lazyregexp.New(`^\[(.*?)\]\s*([;#].*)?$`)
	iniKey     = lazyregexp.New(`^(//[^=\s]+|[^=:{}"]+?)[ \t]*[=:][ \t]*`)
	iniQuoted  = lazyregexp.New(`^("[^"]*"|'[^']*')[ \t]*([;#].*)?$`)
	isINIFlag  = matching(`^[\w.-]+$`)
)

func readINI(d *document) bool {
	defaults := &scope{name: "DEFAULT"}
	s, last, lastIndent := &scope{}, 0, len(d.text)
	d.reader = ReaderOf([]byte(d.text))
	php := !d.reader.notPHP
	unquoted := map[bool][]string{false: unquotedINI(php, false), true: unquotedINI(php, true)}
	for at, line := range d.lines {
		indent := skip(line, 0, " \t")
		if line = strings.Trim(line, " \t"); line == "" || line[0] == '#' || line[0] == ';' {
			continue
		}
		continues := indent > lastIndent // for some readers
		for ; continues && last < len(d.fields); last++ {
			d.fields[last].Exact, d.fields[last].Account = false, nil
		}
		if m := iniSection.FindStringSubmatch(line); m != nil {
			if s, lastIndent = defaults, len(d.text); m[1] != defaults.name {
				s = &scope{name: tail(m[1]), defaults: defaults}
			}
			continue
		}
		m := iniKey.FindStringSubmatch(line)
		if m == nil {
			if !continues && !isINIFlag(line) {
				return false
			}
			continue
		}
		if !continues {
			last, lastIndent = len(d.fields), indent
		}
		start, raw := at+indent+len(m[0]), line[len(m[0]):]
		if q := iniQuoted.FindStringSubmatch(raw); q != nil {
			value := q[1][1 : len(q[1])-1]
			d.add(s, m[1], setting{start, start + len(q[1]), value, !continues && fitsINIQuotes(value)}, quotedINI(raw[0])...)
		} else {
			d.add(s, m[1], setting{start, start + len(raw), raw, !continues && fitsINI(raw)}, unquoted[shellAssignment.MatchString(line)]...)
		}
	}
	return true
}

var unescapeMyCnf = replacing(`\\`, `\`, `\"`, `"`, `\'`, "'", `\n`, "\n", `\r`, "\r", `\t`, "\t", `\b`, "\b", `\s`, " ")

func readMyCnf(d *document) bool {
	const space = " \t\v\f"
	var s *scope
	client := &scope{name: "client"}
	for at, line := range d.lines {
		line = strings.TrimRight(cutMyCnfComment(line), space)
		content := strings.TrimLeft(line, space)
		if m := iniSection.FindStringSubmatch(content); m != nil {
			if s = client; m[1] != client.name {
				s = &scope{name: tail(m[1]), defaults: client}
			}
			continue
		}
		key, _, found := strings.Cut(line, "=")
		if !found || content[0] == ';' || content[0] == '!' {
			continue
		}
		if s == nil {
			return false
		}
		start := skip(line, len(key)+1, space)
		value, kind := line[start:], "plain"
		if isQuoted(value) {
			value, kind = value[1:len(value)-1], quoteName(value[0])
		}
		d.add(s, strings.TrimSpace(key), setting{at + start, at + len(line), unescapeMyCnf(value), keepsLastByte(line)}, "mycnf-"+kind)
	}
	return true
}

func cutMyCnfComment(line string) string {
	for i := 0; i < len(line); i++ {
		switch line[i] {
		case '#':
			return line[:i]
		case '"', '\'':
			i = untilUnescaped(line, i+1, line[i:i+1])
		}
	}
	return line
}
