package statement

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxIdentifier is how many bytes of an identifier PostgreSQL keeps. It drops the others silently,
// so that two names could become one.
const maxIdentifier = 63

// Values are what templates are filled with.
type Values struct {
	Name, Password, Expiration string
	// Proof is SQL that replaces the password in the clause that sets an account's password.
	Proof string
}

// Render returns the statement with its values.
func (t *Template) Render(v *Values) (string, error) {
	if s := v.Name + v.Password; strings.IndexByte(s, 0) >= 0 || !utf8.ValidString(s) {
		return "", fault.New(fault.Invalid, "usernames and passwords must be valid UTF-8 without NUL characters")
	}
	var b strings.Builder
	err := t.render(&b, t.pieces, v)
	return b.String(), err
}

func (v *Values) of(name string) string {
	switch name {
	case "name":
		return v.Name
	case "password":
		return v.Password
	}
	return v.Expiration
}

func (t *Template) render(b *strings.Builder, pieces []piece, v *Values) error {
	for _, p := range pieces {
		switch {
		case p.quotes != nil:
			if err := t.quote(b, p.quotes, v); err != nil {
				return err
			}
		case p.proof && v.Proof != "":
			b.WriteString(v.Proof)
		case p.value == "name":
			if err := t.quote(b, &quotes{kind: identifier, open: t.mark(), end: t.mark(), inner: []piece{p}}, v); err != nil {
				return err
			}
		case p.value != "":
			k := text
			if t.dialect == MySQL {
				k = escaped
			}
			b.WriteString("'" + escape(k, "'", v.of(p.value)) + "'")
		default:
			b.WriteString(p.text)
		}
	}
	return nil
}

// mark is the quote of identifiers.
func (t *Template) mark() string {
	if t.dialect == MySQL {
		return "`"
	}
	return `"`
}

// quote writes quotes and what stands in them.
func (t *Template) quote(b *strings.Builder, q *quotes, v *Values) error {
	if q.proof && v.Proof != "" {
		b.WriteString(v.Proof)
		return nil
	}
	var in strings.Builder
	if q.kind == code {
		if err := t.render(&in, q.inner, v); err != nil {
			return err
		}
	} else {
		length := 0
		for _, p := range q.inner {
			if p.value == "" {
				in.WriteString(p.text)
				length += len(strings.ReplaceAll(p.text, q.end+q.end, q.end))
				continue
			}
			value := v.of(p.value)
			if q.restricts() && p.value != "expiration" && !Plain(p.value, value) {
				return fault.New(fault.Precondition, "a statement has {{%s}} inside a longer string, where the value may contain only letters, digits, _ . @ and single hyphens between them; "+
					"write '{{%[1]s}}' as a string of its own, or change username_template", p.value)
			}
			in.WriteString(escape(q.kind, q.end, value))
			length += len(value)
		}
		if q.kind == identifier && t.dialect == PostgreSQL && length > maxIdentifier {
			return fault.New(fault.Precondition, "an identifier in the statements would have %d bytes, and PostgreSQL allows %d; "+
				"shorten the names with username_template", length, maxIdentifier)
		}
	}
	open, end := q.open, q.end
	if q.kind >= dollars {
		open = delimiter(q.open, in.String())
		end = open
	}
	b.WriteString(open + in.String() + end)
	return nil
}

// escape writes a value for the inside of quotes.
func escape(k kind, quote, value string) string {
	if k >= dollars {
		return value
	}
	if k == escaped {
		value = strings.ReplaceAll(value, `\`, `\\`)
	}
	return strings.ReplaceAll(value, quote, quote+quote)
}

// delimiter returns the dollars around a body, others than those of the template if a value has
// them.
func delimiter(tag, body string) string {
	for i := 0; strings.Index(body+tag, tag) != len(body); i++ {
		tag = fmt.Sprintf("$q%d$", i)
	}
	return tag
}

// Plain reports whether the value of a placeholder means nothing but itself anywhere in a
// statement.
func Plain(placeholder, value string) bool {
	return !strings.ContainsFunc(value, func(r rune) bool { return !PlainRune(placeholder, r) }) &&
		!strings.Contains(value, "--") && !strings.Contains(value, "$$") && strings.Trim(value, "-$/") == value
}

// PlainRune reports whether a value that passes Plain can contain a character.
func PlainRune(placeholder string, r rune) bool {
	return unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("_-.@", r) || placeholder == "password" && strings.ContainsRune(":+/=$", r)
}
