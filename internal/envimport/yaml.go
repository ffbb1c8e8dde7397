package envimport

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/conclave-secrets/conclave/internal/dotenv"
)

// parseYAML reads a flat mapping or a list of NAME=VALUE, alone or as the environment of a Compose
// service. A value is the text as written, so 010 and no stay strings.
func parseYAML(text []byte) (f file, err error) {
	shape, err := shapeOf(string(text))
	if err != nil {
		return f, err
	}
	var document, second yaml.Node
	in := yaml.NewDecoder(bytes.NewReader(text))
	if err := in.Decode(&document); err != nil {
		return f, fmt.Errorf("%w; indent all variables alike, and put a value with special characters in single quotes", err) // syntax errors quote no input
	}
	if err := in.Decode(&second); !errors.Is(err, io.EOF) {
		return f, errors.New("the file has more than one YAML document; import each from its own file")
	}
	entries := document.Content[0]
	if shape.hasHeader {
		if len(entries.Content) != 2 {
			return f, errors.New("the variables are not indented below environment:; indent them, or remove that line")
		}
		entries = entries.Content[1]
	}
	f.isCompose = shape.hasHeader || shape.isList
	seen := map[string]bool{}
	for rest := entries.Content; len(rest) > 0; {
		var v dotenv.Variable
		line := rest[0].Line
		if shape.isList {
			v, err = f.listItem(rest[0])
			rest = rest[1:]
		} else {
			v, err = mappingEntry(rest[0], rest[1])
			rest = rest[2:]
		}
		if err == nil && seen[v.Name] {
			err = fmt.Errorf("%.80s is defined twice", v.Name)
		}
		if err != nil {
			return f, fmt.Errorf("line %d: %w", line, err)
		}
		seen[v.Name], f.variables = true, append(f.variables, v)
	}
	return f, nil
}

func mappingEntry(key, value *yaml.Node) (dotenv.Variable, error) {
	if value.Kind != yaml.ScalarNode || value.Tag == "!!null" {
		return dotenv.Variable{}, errNotScalar
	}
	return dotenv.Variable{Name: key.Value, Value: value.Value}, nil
}

func (f *file) listItem(item *yaml.Node) (dotenv.Variable, error) {
	name, value, found := strings.Cut(item.Value, "=")
	if item.Kind != yaml.ScalarNode || !found {
		return dotenv.Variable{}, errNotItem
	}
	if strings.HasPrefix(value, `"`) || strings.HasPrefix(value, "'") {
		f.warnings = append(f.warnings, fmt.Sprintf("the quotes in %.80q are part of its value, as in Compose; to omit them, quote the whole item", name))
	}
	return dotenv.Variable{Name: name, Value: value}, nil
}
