// Package dotenv reads and writes .env files.
//
//	# a comment
//	export USER=app        # export is optional
//	export A=1 B=2         # two variables, as in a shell, with a warning
//	PASSWORD='a $ and a #'
//	KEY="two\nlines"
//
// The format has no standard. Libraries expand $NAME or cut a value at #, and so change a password
// without a word. Parse rejects what they read in different ways. Its errors name a line and never
// a value.
package dotenv

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/object"
)

// Variable is a name with its value.
type Variable struct{ Name, Value string }

const (
	// maxExpansion bounds the bytes that references add in total, because each line can double the
	// previous one. A secret holds no more.
	maxExpansion = 1 << 20
	// maxProblems is how many invalid lines are listed.
	maxProblems = 20
)

var (
	name       = lazyregexp.New(`^[A-Za-z_][A-Za-z0-9_]*$`)
	assignment = lazyregexp.New(`^[ \t]*(?:export[ \t]+)?([A-Za-z_][A-Za-z0-9_.-]*)[ \t]*=`)
	blank      = lazyregexp.New(`^[ \t]*(?:#.*)?(?:\n|$)`)
	comment    = lazyregexp.New(`[ \t]#.*`)
	reference  = lazyregexp.New(`^\$(?:([A-Za-z_]\w*)|\{([A-Za-z_]\w*)\})`)
	// special is what a shell would substitute in double quotes.
	special = lazyregexp.New(`^(\$[\w{($!?@*#-]|` + "`)")

	errAmbiguous = errors.New("programs interpret $, `, \\ and # in this value differently; put the value in single quotes to store it literally")
	errReference = errors.New("the value looks like a reference to a variable, and nothing is expanded by default; " +
		"pass --expand to resolve it, or put the value in single quotes to store it literally")
	errUndefined = errors.New("the value refers to a variable that no earlier line defines; define it above, or put the value in single quotes to store it literally")
	errOperator  = errors.New("only $NAME and ${NAME} can be expanded, not forms such as ${NAME:-default}; write out the value, or put it in single quotes to store it literally")
	errTooLarge  = errors.New("the expanded values exceed 1 MiB")
	errOpen      = errors.New("a quote is not closed")
	errTrailing  = errors.New("text follows the closing quote; if another tool wrote this file, export JSON instead")
)

// ErrTooMany stops Parse, so that a huge file costs no more than one at the limit.
var ErrTooMany = fmt.Errorf("the file has more than the %d variables that a secret holds; split it, and import each part into its own secret", object.MaxFields)

// Parse returns the variables of a file in their order. With expand, $NAME and ${NAME} outside of
// single quotes are replaced by the value from an earlier line, never from the environment. Each
// line that has another reading gets a warning.
func Parse(text string, expand bool) (all []Variable, warnings []string, err error) {
	text = strings.ReplaceAll(text, "\r\n", "\n")
	if before, _, found := strings.Cut(text, "\r"); found {
		return nil, nil, fmt.Errorf("line %d: carriage return without a line feed; save the file with LF or CRLF line endings", 1+strings.Count(before, "\n"))
	}
	p := parser{expand: expand, resolved: !expand && fromDoppler(text), defined: map[string]string{}}
	var problems []error
	for rest := text; rest != "" && p.expanded <= maxExpansion; {
		if skip := blank.FindString(rest); skip != "" {
			rest, p.literal = rest[len(skip):], strings.TrimSpace(skip) == literalMark
			continue
		}
		variables, after, err := p.line(rest)
		if len(all)+len(variables) > object.MaxFields {
			return nil, nil, ErrTooMany
		}
		p.literal = false
		for _, v := range variables {
			if _, twice := p.defined[v.Name]; err == nil && twice {
				err = fmt.Errorf("%s is defined twice", v.Name)
			}
			p.defined[v.Name] = v.Value
		}
		if err != nil && len(problems) == maxProblems {
			problems = append(problems, errors.New("more invalid lines follow"))
			break
		}
		if err != nil {
			problems = append(problems, fmt.Errorf("line %d: %w", 1+strings.Count(text[:len(text)-len(rest)], "\n"), err))
		}
		all, rest = append(all, variables...), after
	}
	if problems != nil {
		return nil, nil, Explained(text, errors.Join(problems...))
	}
	return all, p.warnings, nil
}

type parser struct {
	expand   bool
	resolved bool // $ and ` in double quotes are text
	literal  bool // the previous line is literalMark
	defined  map[string]string
	expanded int // bytes that references have added
	// examples says that only the names matter, so $, `, \ and # are text.
	examples bool
	warnings []string
}

func (p *parser) line(text string) (all []Variable, rest string, err error) {
	if p.exportsSeveral(text) {
		return p.exportLine(text)
	}
	v, rest, err := p.variable(text)
	return []Variable{v}, rest, err
}

// variable parses one assignment. After an error, rest is where the next one can begin.
func (p *parser) variable(text string) (v Variable, rest string, err error) {
	m := assignment.FindStringSubmatch(text)
	if m == nil {
		_, rest, _ = strings.Cut(text, "\n")
		return v, rest, errors.New("expected NAME=VALUE")
	}
	v.Name, text = m[1], text[len(m[0]):]
	if p.literal {
		if value, rest, ok := libraryUnquote(text); ok {
			return Variable{v.Name, value}, rest, nil
		}
	}
	switch quoted := strings.TrimLeft(text, " \t"); {
	case strings.HasPrefix(quoted, "'"):
		v.Value, rest, err = singleQuoted(quoted[1:])
	case strings.HasPrefix(quoted, `"`):
		v.Value, rest, err = p.doubleQuoted(quoted[1:])
	default:
		line, rest, _ := strings.Cut(text, "\n")
		v.Value, err = p.unquoted(strings.Trim(comment.ReplaceAllString(line, ""), " \t"))
		return v, rest, err
	}
	if !blank.MatchString(rest) {
		_, rest, _ = strings.Cut(rest, "\n")
		err = cmp.Or(err, errTrailing)
	}
	return v, rest, err
}

// joints are how shell scripts put a character between two single-quoted strings.
var joints = [][2]string{{`\''`, "'"}, {`"'"'`, "'"}, {`$'\r''`, "\r"}}

func singleQuoted(text string) (value, rest string, err error) {
	var b strings.Builder
	for {
		part, rest, closed := strings.Cut(text, "'")
		if !closed {
			return "", "", errOpen
		}
		b.WriteString(part)
		i := slices.IndexFunc(joints, func(j [2]string) bool { return strings.HasPrefix(rest, j[0]) })
		if i < 0 {
			return b.String(), rest, nil
		}
		b.WriteString(joints[i][1])
		text = rest[len(joints[i][0]):]
	}
}

func (p *parser) unquoted(text string) (string, error) {
	var b strings.Builder
	for {
		i := strings.IndexAny(text, "$`\\#")
		if i < 0 {
			return b.String() + text, nil
		}
		value, length, err := p.resolve(text[i:])
		if err != nil {
			return "", err
		}
		b.WriteString(text[:i])
		b.WriteString(value)
		text = text[i+length:]
	}
}

var escapes = map[byte]byte{'n': '\n', 'r': '\r', '"': '"', '\\': '\\', '$': '$', '`': '`'}

// doubleQuoted continues after an error, to find the closing quote.
func (p *parser) doubleQuoted(text string) (value, rest string, err error) {
	var b []byte
	for i := 0; i < len(text); i++ {
		c := text[i]
		switch {
		case c == '"':
			return string(b), text[i+1:], err
		case c == '\\' && i+1 < len(text):
			i++
			if c = escapes[text[i]]; c == 0 && !p.examples {
				err = cmp.Or(err, errAmbiguous)
			}
		case err == nil && !p.resolved && (c == '$' || c == '`') && special.MatchString(text[i:]):
			var length int
			if value, length, err = p.resolve(text[i:]); err == nil {
				b, i = append(b, value...), i+length-1
			}
			continue
		}
		b = append(b, c)
	}
	return "", "", cmp.Or(err, errOpen)
}

// resolve returns the value and the length of the reference that text begins with.
func (p *parser) resolve(text string) (value string, length int, err error) {
	if p.examples {
		return text[:1], 1, nil
	}
	m := reference.FindStringSubmatch(text)
	switch {
	case m == nil && strings.HasPrefix(text, "${"):
		return "", 0, errOperator
	case m == nil:
		return "", 0, errAmbiguous
	case !p.expand:
		return "", 0, errReference
	}
	value, ok := p.defined[m[1]+m[2]]
	if !ok { // the name may be part of a password, so the error omits it
		return "", 0, errUndefined
	}
	if p.expanded += len(value); p.expanded > maxExpansion {
		return "", 0, errTooLarge
	}
	return value, len(m[0]), nil
}

var escape = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`")

// Format writes variables so that Parse and a POSIX shell read the same values.
func Format(all []Variable) (string, error) {
	var b strings.Builder
	for _, v := range all {
		switch {
		case !name.MatchString(v.Name):
			return "", fmt.Errorf("%q is not a valid variable name; rename the field", v.Name)
		case strings.ContainsAny(v.Value, "\x00\r"):
			return "", fmt.Errorf("the value of %s contains a zero byte or a carriage return, which a .env file cannot hold", v.Name)
		case strings.Contains(v.Value, "'"):
			fmt.Fprintf(&b, "%s=\"%s\"\n", v.Name, escape.Replace(v.Value))
		default:
			fmt.Fprintf(&b, "%s='%s'\n", v.Name, v.Value)
		}
	}
	return b.String(), nil
}

// fromDoppler recognizes a .env download by the three variables that Doppler adds. It puts every
// value in double quotes, and has already resolved its references.
func fromDoppler(text string) bool {
	has := func(name string) bool {
		start := "DOPPLER_" + name + `="`
		return strings.HasPrefix(text, start) || strings.Contains(text, "\n"+start)
	}
	return has("PROJECT") && has("CONFIG") && has("ENVIRONMENT")
}
