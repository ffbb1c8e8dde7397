package codec

import (
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const blockString = `"(?:[^"\\\n]|\\.)*"|'[^'\n]*'`

var (
	// blockToken is a comment, a key with its value and the rest of an expression, a string or a
	// brace.
	blockToken = lazyregexp.New(`(?s:/\*.*?(?:\*/|$)|--\[\[.*?(?:\]\]|$))|(?:#|//|--).*|` +
		`["']?(\w[\w-]*)["']?[ \t]*(?:=>|[=:])[ \t]*(` + blockString + `|[^\s{},;>]+)[ \t]*([^\s,;}#/-]?)|` + blockString + `|[{}]`)
	isBlockLiteral = matching(`^(["'][\w.:/+=-]*["']|\d+|true|false)$`)
)

// BlockAccounts returns the accounts of the passwords in a file that Decode rejects, by the offset
// after the opening quote. The kind, host and user must be plain strings in the same braces, as in
// Lua, Python, JSON with comments, and the syntax of many daemons.
func BlockAccounts(text string) map[int]*Account {
	d, open, end := &document{}, []*scope{{}}, 0
	for _, m := range blockToken.FindAllStringSubmatchIndex(text, -1) {
		switch {
		case text[m[0]] == '{':
			head := text[max(end, m[0]-maxName):m[0]]
			open, end = append(open, &scope{name: head[strings.LastIndex(head, "\n")+1:]}), m[1]
		case text[m[0]] == '}':
			open, end = open[:max(1, len(open)-1)], m[1]
		case m[2] >= 0 && len(open) > 1:
			s, value := open[len(open)-1], text[m[4]:m[5]]
			f := Field{Name: s.name, Start: m[4] + 1, Value: strings.Trim(value, `"'`), Exact: isBlockLiteral(value) && m[6] == m[7]}
			d.noteSibling(s, text[m[2]:m[3]], f)
			d.fields = append(d.fields, f)
		}
	}
	d.findAccounts()
	accounts := map[int]*Account{}
	for _, f := range d.fields {
		if a := f.Account; a != nil && a.Host+a.Socket != "" {
			accounts[f.Start] = a
		}
	}
	return accounts
}
