package envimport

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"unicode/utf8"

	"gopkg.in/yaml.v3"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

const (
	yamlKey     = `(?:[\w.-]+|"[\w.-]+"|'[\w.-]+')[ \t]*:`
	yamlComment = `[ \t]*(?:#.*)?`
)

var (
	yamlStart = lazyregexp.New(`^(?:` + yamlComment + `\r?\n)*(?:---|` + yamlKey + `)(?:\s|$)`)
	// yamlLine includes the rare line breaks of YAML.
	yamlLine    = lazyregexp.New(`^[^\r\n\x{85}\x{2028}\x{2029}]*`)
	yamlNothing = lazyregexp.New(`^(?:---|\.\.\.)?` + yamlComment + `$`)
	// yamlScalar matches a line whose value is no list, mapping, alias or tag, and is not absent.
	yamlScalar = lazyregexp.New(`^` + yamlKey + `[ \t]+[^\s#\[{&*!]`)
)

// variablesInYAML reads a flat mapping. A value is the text as written, so 010 and no stay strings.
func variablesInYAML(text []byte) (map[string]string, error) {
	if err := checkFlatYAML(text); err != nil {
		return nil, err
	}
	var document, second yaml.Node
	in := yaml.NewDecoder(bytes.NewReader(text))
	if err := in.Decode(&document); err != nil {
		return nil, fmt.Errorf("%w; put a value with special characters in single quotes", err) // syntax errors quote no input
	}
	if err := in.Decode(&second); !errors.Is(err, io.EOF) {
		return nil, errors.New("the file has more than one YAML document; import each from its own file")
	}
	values := map[string]string{}
	for pair := range slices.Chunk(document.Content[0].Content, 2) {
		key, value := pair[0], pair[1]
		if _, twice := values[key.Value]; twice {
			return nil, fmt.Errorf("line %d: %.80s is defined twice", key.Line, key.Value)
		}
		if value.Kind != yaml.ScalarNode || value.Tag == "!!null" {
			return nil, notScalar(key.Line)
		}
		values[key.Value] = value.Value
	}
	return values, nil
}

// checkFlatYAML runs before the parser, which needs a hundred times the size of a nested document.
// An indented line can then only continue a value.
func checkFlatYAML(text []byte) error {
	variables := 0
	for number, rest := 1, string(text); rest != ""; {
		line := yamlLine.FindString(rest)
		switch {
		case yamlNothing.MatchString(line):
		case variables > 0 && line[0] == ' ':
		case !yamlScalar.MatchString(line):
			return notScalar(number)
		case variables == maxImport:
			return errTooMany
		default:
			variables++
		}
		lineBreak, size := utf8.DecodeRuneInString(rest[len(line):])
		rest = rest[len(line)+size:]
		if lineBreak == '\n' {
			number++
		}
	}
	if variables == 0 {
		return errNoVariables
	}
	return nil
}

func notScalar(line int) error {
	return fmt.Errorf(`line %d: expected NAME: VALUE in YAML, without nesting; write "" for an empty value, and put one that begins with a special character in single quotes`, line)
}
