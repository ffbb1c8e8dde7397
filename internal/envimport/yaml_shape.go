package envimport

import (
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	yamlKey     = `(?:[\w.-]+|"[\w.-]+"|'[\w.-]+')[ \t]*:`
	yamlComment = `[ \t]*(?:#.*)?`
)

// All but the first three match a line without its indentation.
var (
	yamlStart = lazyregexp.New(`^(?:` + yamlComment + `\r?\n)*[ \t\x{a0}]*(?:---|-|` + yamlKey + `)(?:[\s\x{a0}]|$)`)
	// yamlLine includes the rare line breaks of YAML.
	yamlLine    = lazyregexp.New(`^[^\r\n\x{85}\x{2028}\x{2029}]*`)
	yamlNothing = lazyregexp.New(`^(?:---|\.\.\.)?` + yamlComment + `$`)
	yamlHeader  = lazyregexp.New(`^environment[ \t]*:(?:[ \t]+#.*|[ \t]*)$`)
	// yamlScalar matches an entry whose value is no list, mapping, alias or tag, and is not absent.
	yamlScalar = lazyregexp.New(`^` + yamlKey + `[ \t]+[^\s#\[{&*!]`)
	// yamlItem matches an item with NAME= or a block of text, and yamlItemKey one that is a
	// mapping.
	yamlItem    = lazyregexp.New(`^- +(?:["']?[\w.-]+=|[|>])`)
	yamlItemKey = lazyregexp.New(`^- +(?:"(?:[^"\\]|\\.)*"[ \t]*|'(?:[^']|'')*'[ \t]*|[^"'](?:\S|[ \t]+[^\s#])*?[ \t]*):(?:[ \t]|$)`)
)

var (
	errNotScalar = errors.New(`expected NAME: VALUE in YAML, without nesting; write "" for an empty value, and put one that begins with a special character in single quotes`)
	errNotItem   = errors.New(`expected - NAME=VALUE in a YAML list; give each name its value, and put an item that contains ": " in single quotes`)
	errIndent    = errors.New("the YAML indentation differs from that of the first variable; indent all variables alike with spaces, and import only one environment: block")
)

// yamlShape is the layout of a flat YAML file.
type yamlShape struct {
	hasHeader, isList bool
	// indent is that of the first variable.
	indent, variables int
}

// shapeOf runs before the parser, which needs a hundred times the size of a nested document.
func shapeOf(text string) (s yamlShape, err error) {
	for number, rest := 1, text; rest != ""; {
		line := yamlLine.FindString(rest)
		if err := s.add(line); errors.Is(err, errTooMany) {
			return s, err
		} else if err != nil {
			return s, fmt.Errorf("line %d: %w", number, err)
		}
		lineBreak, size := utf8.DecodeRuneInString(rest[len(line):])
		rest = rest[len(line)+size:]
		if lineBreak == '\n' {
			number++
		}
	}
	if s.variables == 0 {
		return s, errNoVariables
	}
	return s, nil
}

// add accepts only entries with scalar values, so a line that is indented more can only continue a
// value.
func (s *yamlShape) add(line string) error {
	entry := strings.TrimLeft(line, " ")
	indent, isItem, isFirst := len(line)-len(entry), strings.HasPrefix(entry, "- "), s.variables == 0
	switch {
	case yamlNothing.MatchString(line):
		return nil
	case isFirst && !s.hasHeader && yamlHeader.MatchString(entry):
		s.hasHeader = true
		return nil
	case isFirst:
		s.indent, s.isList = indent, isItem
	}
	switch {
	case indent > s.indent && s.isList && isItem: // YAML would append it to the previous value
		return errIndent
	case indent > s.indent:
		return nil
	case indent < s.indent, entry[0] == '\t':
		return errIndent
	case strings.TrimSpace(entry) == "services:":
		return errors.New("this is a whole Compose file; import only the environment: block of one service")
	case s.isList && (!yamlItem.MatchString(entry) || yamlItemKey.MatchString(entry)):
		return errNotItem
	case !s.isList && !yamlScalar.MatchString(entry):
		return errNotScalar
	case s.variables == maxImport:
		return errTooMany
	}
	s.variables++
	return nil
}
