package dotenv

import (
	"errors"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var (
	exportKeyword  = lazyregexp.New(`^[ \t]*export[ \t]+`)
	wordAssignment = lazyregexp.New(`^([A-Za-z_]\w*)=`)
	// laterAssignment matches the rest of a line that has another NAME= before any comment.
	laterAssignment = lazyregexp.New(`^(?:[ \t]+[^\s#]\S*)*?[ \t]+[A-Za-z_]\w*=`)

	errSeveral = errors.New("a shell and a dotenv library read the words after export differently; " +
		"put each variable on its own line, and a value with spaces in single quotes")
)

// exportsSeveral reports whether text begins with a line such as "export A=1 B=2", in which a
// dotenv library would see one variable.
func (p parser) exportsSeveral(text string) bool {
	keyword := exportKeyword.FindString(text)
	if keyword == "" || p.literal {
		return false
	}
	first, rest, _ := p.exportedWord(text[len(keyword):]) // p is a copy, so this counts no expansion
	return first.Name != "" && laterAssignment.MatchString(rest)
}

// exportedVariables splits such a line as a shell does. After an error, rest is the next line.
func (p *parser) exportedVariables(text string) (all []Variable, rest string, err error) {
	rest = text[len(exportKeyword.FindString(text)):]
	for err == nil && !blank.MatchString(rest) {
		var v Variable
		v, rest, err = p.exportedWord(strings.TrimLeft(rest, " \t"))
		all = append(all, v)
		if err == nil && looksLikeOneValue(all[0], v) {
			err = errSeveral
		}
	}
	_, rest, _ = strings.Cut(rest, "\n")
	return all, rest, err
}

// looksLikeOneValue recognizes a connection string, as in "export DSN=host=db user=app".
func looksLikeOneValue(first, later Variable) bool {
	return first.Name == strings.ToUpper(first.Name) && later.Name != strings.ToUpper(later.Name)
}

// exportedWord parses NAME=VALUE up to the next space outside of quotes.
func (p *parser) exportedWord(text string) (v Variable, rest string, err error) {
	m := wordAssignment.FindStringSubmatch(text)
	if m == nil {
		return v, text, errSeveral
	}
	v.Name, text = m[1], text[len(m[0]):]
	switch {
	case strings.HasPrefix(text, "'"):
		v.Value, rest, err = singleQuoted(text[1:])
	case strings.HasPrefix(text, `"`):
		v.Value, rest, err = p.doubleQuoted(text[1:])
	default:
		word := text[:wordLength(text)]
		rest = text[len(word):]
		if strings.ContainsAny(word, `'";&|<>()~`) { // a shell would not take these literally
			return v, rest, errSeveral
		}
		v.Value, err = p.unquoted(word)
	}
	if err == nil && wordLength(rest) > 0 {
		err = errSeveral
	}
	return v, rest, err
}

func wordLength(text string) int {
	if i := strings.IndexAny(text, " \t\n"); i >= 0 {
		return i
	}
	return len(text)
}
