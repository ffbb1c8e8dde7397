package dotenv

import (
	"errors"
	"fmt"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/object"
)

var (
	exportKeyword  = lazyregexp.New(`^[ \t]*export[ \t]+`)
	wordAssignment = lazyregexp.New(`^([A-Za-z_]\w*)=`)
	// laterAssignment matches the rest of a line that has another NAME= before any comment.
	laterAssignment = lazyregexp.New(`^(?:[ \t]+[^\s#]\S*)*?[ \t]+[A-Za-z_]\w*=`)
	// keyValueList matches a variable whose value begins with KEY=VALUE, as a connection string
	// does.
	keyValueList = lazyregexp.New(`^\w+=[A-Za-z_][\w.-]*=[^=\s]`)
	// invalidInShell matches a variable that is followed by a word which export rejects.
	invalidInShell = lazyregexp.New(`^\w+=[^'"#;&|\n]*[ \t][0-9-]`)
	secondExport   = lazyregexp.New(`^.*[;&|][ \t]*export[ \t]`)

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

// exportLine reads such a line in one of the two ways, with a warning, or rejects it.
func (p *parser) exportLine(text string) (all []Variable, rest string, err error) {
	words := text[len(exportKeyword.FindString(text)):]
	shell := parser{examples: true}
	inShell, afterShell, shellErr := shell.exportedVariables(words)
	if shellErr == ErrTooMany {
		return inShell, afterShell, shellErr
	}
	isOneValue := keyValueList.MatchString(words) || invalidInShell.MatchString(words)
	if isOneValue && !secondExport.MatchString(words) {
		// One value would hide the later names. That is safe only if the line is not accepted as
		// several variables, and never where only the names matter.
		if shellErr == nil || p.examples {
			return nil, afterShell, errSeveral
		}
		v, rest, err := p.variable(text)
		p.warn("%.80s has the whole rest of its line, as in dotenv libraries, but a shell would cut it at the first space; "+
			"put the value in single quotes, or each variable on its own line", v.Name)
		return []Variable{v}, rest, err
	}
	if all, rest, err = p.exportedVariables(words); err == nil {
		p.warn("%.80s ends at the first space, and its line sets %d variables, as in a shell; "+
			"if the line has one value, put that in single quotes", all[0].Name, len(all))
	}
	return all, rest, err
}

func (p *parser) warn(format string, args ...any) {
	p.warnings = append(p.warnings, fmt.Sprintf(format, args...))
}

// exportedVariables splits the words as a shell does. After an error, rest is the next line.
func (p *parser) exportedVariables(words string) (all []Variable, rest string, err error) {
	rest = words
	for err == nil && !blank.MatchString(rest) {
		var v Variable
		v, rest, err = p.exportedWord(strings.TrimLeft(rest, " \t"))
		all = append(all, v)
		if err == nil && mixesCases(all[0], v) {
			err = errSeveral
		}
		if len(all) > object.MaxFields {
			err = ErrTooMany
		}
	}
	_, rest, _ = strings.Cut(rest, "\n")
	return all, rest, err
}

// mixesCases recognizes a line such as "export COMMAND=run mode=fast", which is rejected.
func mixesCases(first, later Variable) bool {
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
