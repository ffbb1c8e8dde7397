// Package dotenv reads and writes .env files.
//
//	# a comment
//	export USER=app        # export is optional
//	PASSWORD='a $ and a #'
//	KEY="two\nlines"
//
// The format has no standard. Libraries expand $NAME or cut a value at #, and so change a password
// without a word. Parse refuses what they read in different ways. Its errors name a line and never
// a value.
package dotenv

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// Variable is a name with its value.
type Variable struct{ Name, Value string }

var (
	name       = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
	assignment = regexp.MustCompile(`^[ \t]*(?:export[ \t]+)?([A-Za-z_][A-Za-z0-9_.-]*)[ \t]*=`)
	blank      = regexp.MustCompile(`^[ \t]*(?:#.*)?(?:\n|$)`)
	comment    = regexp.MustCompile(`[ \t]#.*`)
	reference  = regexp.MustCompile(`^(\$[\w{($!?@*#-]|` + "`)")

	errAmbiguous = errors.New("programs read $, `, \\ and # in this value in different ways; put it in single quotes")
	errOpen      = errors.New("a quote is not closed")
)

// Parse returns the variables of a text in their order.
func Parse(text string) ([]Variable, error) {
	text = strings.ReplaceAll(text, "\r\n", "\n")
	if before, _, found := strings.Cut(text, "\r"); found {
		return nil, fmt.Errorf("line %d: a carriage return stands alone; save the file with LF or CRLF line ends", 1+strings.Count(before, "\n"))
	}
	var all []Variable
	seen := map[string]bool{}
	for rest := text; rest != ""; {
		if skip := blank.FindString(rest); skip != "" {
			rest = rest[len(skip):]
			continue
		}
		v, after, err := variable(rest)
		if err == nil && seen[v.Name] {
			err = fmt.Errorf("%s is there twice", v.Name)
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", 1+strings.Count(text[:len(text)-len(rest)], "\n"), err)
		}
		all, seen[v.Name], rest = append(all, v), true, after
	}
	return all, nil
}

func variable(text string) (v Variable, rest string, err error) {
	m := assignment.FindStringSubmatch(text)
	if m == nil {
		return v, "", errors.New("expected NAME=VALUE")
	}
	v.Name, text = m[1], text[len(m[0]):]
	switch quoted := strings.TrimLeft(text, " \t"); {
	case strings.HasPrefix(quoted, "'"):
		var closed bool
		if v.Value, rest, closed = strings.Cut(quoted[1:], "'"); !closed {
			err = errOpen
		}
	case strings.HasPrefix(quoted, `"`):
		v.Value, rest, err = doubleQuoted(quoted[1:])
	default:
		line, rest, _ := strings.Cut(text, "\n")
		if v.Value = strings.Trim(comment.ReplaceAllString(line, ""), " \t"); strings.ContainsAny(v.Value, "$`\\#") {
			err = errAmbiguous
		}
		return v, rest, err
	}
	if err == nil && !blank.MatchString(rest) {
		err = errors.New("text follows the closing quote")
	}
	return v, rest, err
}

var escapes = map[byte]byte{'n': '\n', 'r': '\r', '"': '"', '\\': '\\', '$': '$', '`': '`'}

func doubleQuoted(text string) (value, rest string, err error) {
	var b []byte
	for i := 0; i < len(text); i++ {
		c := text[i]
		switch {
		case c == '"':
			return string(b), text[i+1:], nil
		case c == '\\' && i+1 < len(text):
			i++
			if c = escapes[text[i]]; c == 0 {
				return "", "", errAmbiguous
			}
		case (c == '$' || c == '`') && reference.MatchString(text[i:]):
			return "", "", errAmbiguous
		}
		b = append(b, c)
	}
	return "", "", errOpen
}

var escape = strings.NewReplacer(`\`, `\\`, `"`, `\"`, "$", `\$`, "`", "\\`")

// Format writes variables so that Parse and a POSIX shell read the same values.
func Format(all []Variable) (string, error) {
	var b strings.Builder
	for _, v := range all {
		switch {
		case !name.MatchString(v.Name):
			return "", fmt.Errorf("%q cannot be the name of a variable", v.Name)
		case strings.ContainsAny(v.Value, "\x00\r"):
			return "", fmt.Errorf("the value of %s has a zero byte or a carriage return, which the format does not keep", v.Name)
		case strings.Contains(v.Value, "'"):
			fmt.Fprintf(&b, "%s=\"%s\"\n", v.Name, escape.Replace(v.Value))
		default:
			fmt.Fprintf(&b, "%s='%s'\n", v.Name, v.Value)
		}
	}
	return b.String(), nil
}
