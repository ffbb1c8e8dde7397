// Package statement puts the names and passwords of accounts into templates in SQL.
//
// A value has to stay a value, whatever characters it has and wherever the template uses it. So a
// template is read as the server reads it, and each placeholder is written for the quotes that it
// stands in: as `"{{name}}"`, `'{{name}}'`, in the body of a DO block, or without any.
package statement

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/engine/database/driver"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Dialect is the form of SQL that a server reads.
type Dialect uint8

// The dialects. MySQL is that of MariaDB, too, with the usual sql_mode.
const (
	PostgreSQL Dialect = iota
	MySQL
)

// Step is what statements are for. It says which values there are for them.
type Step struct {
	// Name is the field of a role, for messages.
	Name string
	// Values are the names of placeholders, and Needs are those without which it can't be right.
	Values, Needs []string
}

// The steps of an account's life. A name can be written {{username}}, too.
var (
	Creation   = Step{"creation_statements", []string{"name", "password", "expiration"}, []string{"name"}}
	Renewal    = Step{"renew_statements", []string{"name", "expiration"}, nil}
	Revocation = Step{"revocation_statements", []string{"name"}, nil}
	Rollback   = Step{"rollback_statements", []string{"name"}, nil}
	Rotation   = Step{"rotation_statements", []string{"name", "password"}, []string{"password"}}
)

// Template is one statement.
type Template struct {
	// Words are its first ones in capitals, such as CREATE ROLE.
	Words   []string
	dialect Dialect
	pieces  []piece
}

// Is reports whether a statement begins with some words.
func (t *Template) Is(words ...string) bool {
	return len(t.Words) >= len(words) && slices.Equal(t.Words[:len(words)], words)
}

// Passwords counts the placeholders for the password.
func (t *Template) Passwords() (n int) {
	walk(t.pieces, nil, func(value string, _ *quotes) {
		if value == "password" {
			n++
		}
	})
	return n
}

// Restricts reports whether statements have {{password}} inside a longer string, where it must pass
// Plain.
func Restricts(d Dialect, texts []string) (found bool) {
	all, _ := Parse(d, Step{Values: Creation.Values}, texts) // statements that do not parse take no password at all
	for _, t := range all {
		walk(t.pieces, nil, func(value string, in *quotes) {
			found = found || value == "password" && in != nil && in.restricts()
		})
	}
	return found
}

// walk calls visit for each placeholder, with its innermost quotes.
func walk(pieces []piece, in *quotes, visit func(value string, in *quotes)) {
	for _, p := range pieces {
		if p.quotes != nil {
			walk(p.quotes.inner, p.quotes, visit)
		} else if p.value != "" {
			visit(p.value, in)
		}
	}
}

// Parse reads texts of one or more statements each, which semicolons part.
func Parse(d Dialect, step Step, texts []string) ([]*Template, error) {
	var all []*Template
	used := map[string]bool{}
	texts = driver.Expand(texts)
	for i, text := range texts {
		s := &scanner{dialect: d, text: text, known: step.Values, used: used}
		if err := s.scan(); err != nil {
			return nil, placed(err, step.Name, text, i, len(texts))
		}
		all = append(all, s.done...)
	}
	for _, name := range step.Needs {
		if len(all) > 0 && !used[name] {
			return nil, fault.New(fault.Invalid, "%s must contain {{%s}}", step.Name, name)
		}
	}
	return all, nil
}

// Check finds what is wrong with the statements of a role. Parse reads those of one step.
func Check(s *driver.Statements, parse func(Step, []string) ([]*Template, error)) error {
	for _, c := range []struct {
		step  Step
		texts []string
	}{{Creation, s.Creation}, {Renewal, s.Renewal}, {Revocation, s.Revocation}, {Rollback, s.Rollback}, {Rotation, s.Rotation}} {
		if _, err := parse(c.step, c.texts); err != nil {
			return err
		}
	}
	return nil
}

// misplaced is a mistake at a place of a text.
type misplaced struct {
	at  int
	msg string
}

func (m *misplaced) Error() string { return m.msg }

// placed says where a mistake is. The text is not repeated, as it could hold a secret.
func placed(err error, field, text string, i, of int) error {
	m, ok := errors.AsType[*misplaced](err)
	if !ok {
		return err
	}
	if of > 1 {
		field = strings.TrimSuffix(field, "s") + fmt.Sprintf(" %d", i+1)
	}
	before := text[:min(m.at, len(text))]
	line := strings.Count(before, "\n") + 1
	column := len([]rune(before[strings.LastIndexByte(before, '\n')+1:])) + 1
	return fault.New(fault.Invalid, "%s, line %d, column %d: %s", field, line, column, m.msg)
}
